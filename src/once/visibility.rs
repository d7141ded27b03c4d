//! Applies the row security policies of `account` to the records that belong to an account.

use crate::error::Result;
use crate::store::Store;

/// Whether row security lets the caller see the account. If row security does not apply to the caller, returns true
/// without checking that the account exists.
pub fn is_visible(store: &Store<'_>, account_id: i64) -> Result<bool> {
    Ok(!store.row_security_applies() || store.balance(account_id)?.is_some())
}
