//! Validates the arguments of the attempt functions.

use crate::contract::{Contract, MAX_LEASE};
use crate::error::{Error, Result};
use crate::grant::Access;
use crate::identity;
use crate::limits::MAX_NOTE_BYTES;
use crate::once::arguments::{CheckedRequest, open_request_with};
use crate::pg::call::FunctionCall;
use crate::value::Text;

/// Validates the scope, operation and key of an attempt, and checks that the caller has `access` to the scope.
pub(super) fn open_attempt<'a>(
    call: &FunctionCall<'a>,
    access: Access,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
) -> Result<CheckedRequest<'a>> {
    let checked = open_request_with(call, access, scope, operation, request_key)?;
    checked.reject_built_in()?;
    identity::require("request_key", request_key)?;
    Ok(checked)
}

/// Returns the lease in microseconds: the validated argument, or the contract's lease if the argument is NULL.
pub(super) fn choose_lease(contract: &Contract, lease: Option<i128>) -> Result<i64> {
    lease.map_or(Ok(contract.lease), check_lease)
}

/// Rejects a lease, given in microseconds, that is not positive or exceeds [`MAX_LEASE`].
pub(super) fn check_lease(lease: i128) -> Result<i64> {
    match i64::try_from(lease) {
        Ok(lease @ 1..=MAX_LEASE) => Ok(lease),
        _ => Err(Error::LeaseOutOfRange),
    }
}

pub(super) fn check_note(note: Option<Text<'_>>) -> Result<Option<Text<'_>>> {
    let Some(note) = note else { return Ok(None) };
    if note.bytes().iter().all(u8::is_ascii_whitespace) {
        return Err(Error::BlankNote);
    }
    identity::check_length("note", note, MAX_NOTE_BYTES).map(Some)
}
