//! Applies the row security policies of `account` to the records that belong to an account.

use crate::error::{Error, Result};
use crate::identity::RecordTable;
use crate::pg::errors::ErrorReport;
use crate::store::{layout, Store};

/// Whether row security lets the caller see the account. If row security does not apply to the caller, returns true
/// without checking that the account exists.
pub fn is_visible(store: &Store<'_>, account_id: i64) -> Result<bool> {
    Ok(!store.row_security_applies() || store.balance(account_id)?.is_some())
}

/// Builds the error for an account that does not exist or that row security hides. It imitates a foreign key violation.
pub fn account_not_found(store: &Store<'_>, table: RecordTable, account_id: i64) -> Error {
    let layout = layout::lookup(table);
    let (table, constraint) = (layout.name, layout.account_key.unwrap_or_default());
    let message = format!(
        "insert or update on table \"{table}\" violates foreign key constraint \"{constraint}\""
    );
    let detail = format!("Key (account_id)=({account_id}) is not present in table \"account\".");
    let report = ErrorReport {
        constraint: Some(constraint),
        ..ErrorReport::new("23503", message).more_detail(&detail)
    };
    Error::Reported(Box::new(report)).in_table(&store.installation().schema, table)
}
