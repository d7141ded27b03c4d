//! The statements on an account's balance.

use super::Template;
use crate::value::ColumnType::Bigint;

pub const BALANCE: Template = (
    "SELECT balance FROM {schema}.account WHERE account_id OPERATOR(pg_catalog.=) $1",
    &[Bigint],
);

/// Locks account $1 against deletion, and returns its balance. This is the query with which the server checks a foreign
/// key, so it takes the same lock and also stops at the first row.
pub const LOCK_KEY: Template = (
    "SELECT balance FROM ONLY {schema}.account WHERE account_id OPERATOR(pg_catalog.=) $1
      LIMIT 1 FOR KEY SHARE",
    &[Bigint],
);

/// Locks account $1 as an update does, and returns its balance.
pub const LOCK_BALANCE: Template = (
    "SELECT balance FROM {schema}.account WHERE account_id OPERATOR(pg_catalog.=) $1 FOR NO KEY UPDATE",
    &[Bigint],
);

/// Subtracts $2 from account $1, and returns the new balance. Returns no row if the account is missing or its balance
/// is insufficient.
pub const DEBIT: Template = (
    "UPDATE {schema}.account SET balance = balance OPERATOR(pg_catalog.-) $2
      WHERE account_id OPERATOR(pg_catalog.=) $1 AND balance OPERATOR(pg_catalog.>=) $2
     RETURNING balance",
    &[Bigint, Bigint],
);

/// Adds $2 to account $1, and returns the new balance. Returns no row if the account is missing.
pub const CREDIT: Template = (
    "UPDATE {schema}.account SET balance = balance OPERATOR(pg_catalog.+) $2
      WHERE account_id OPERATOR(pg_catalog.=) $1 RETURNING balance",
    &[Bigint, Bigint],
);
