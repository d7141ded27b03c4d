//! The statements on an account's balance.

use super::Template;
use crate::value::ColumnType::Bigint;

pub const BALANCE: Template = (
    "SELECT balance FROM {schema}.account WHERE account_id OPERATOR(pg_catalog.=) $1",
    &[Bigint],
);

/// The query of a foreign key's check, which also stops at the first row.
pub const LOCK_KEY: Template = (
    "SELECT balance FROM ONLY {schema}.account WHERE account_id OPERATOR(pg_catalog.=) $1
      LIMIT 1 FOR KEY SHARE",
    &[Bigint],
);

/// Returns no row if the account is missing or its balance is insufficient.
pub const DEBIT: Template = (
    "UPDATE {schema}.account SET balance = balance OPERATOR(pg_catalog.-) $2
      WHERE account_id OPERATOR(pg_catalog.=) $1 AND balance OPERATOR(pg_catalog.>=) $2
     RETURNING balance",
    &[Bigint, Bigint],
);

pub const CREDIT: Template = (
    "UPDATE {schema}.account SET balance = balance OPERATOR(pg_catalog.+) $2
      WHERE account_id OPERATOR(pg_catalog.=) $1 RETURNING balance",
    &[Bigint, Bigint],
);
