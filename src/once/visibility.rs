//! Applies the row security policies of `account` to the records that belong to an account.

use crate::error::{Error, Result};
use crate::identity::RecordTable;
use crate::store::{layout, Store};

/// Whether row security lets the caller see the account. If row security does not apply to the caller, returns true
/// without checking that the account exists.
pub fn is_visible(store: &Store<'_>, account_id: i64) -> Result<bool> {
    Ok(!store.row_security_applies() || store.balance(account_id)?.is_some())
}

/// Builds the error for an account that does not exist or that row security hides. It imitates a foreign key violation.
pub fn missing(store: &Store<'_>, table: RecordTable, account_id: i64) -> Error {
    let layout = layout::of(table);
    Error::NoAccount {
        schema: store.installation().schema.clone(),
        table: layout.name,
        constraint: layout.account_key.unwrap_or_default(),
        account_id,
    }
}
