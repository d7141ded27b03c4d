//! Enforces the limits on a body, which is a request, response or message: its size as `jsonb` and as text, and its
//! nesting depth. Also rejects NaN and infinite numbers, and JSON that was encoded twice.

use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::json::encoded;
use crate::limits::{DEFAULT_BODY_BYTES, MAX_BODY_BYTES, MAX_BODY_LEVELS};
use crate::pg::jsonb::{Node, text_size};
use crate::value::Json;
use core::fmt::Display;

/// Rejects a body that exceeds `limit` bytes, is nested too deeply or has a number that is not finite. Call this before
/// storing anything. `what` names the body in the error message.
pub fn check(what: impl Display, json: Json<'_>, limit: usize) -> Result<()> {
    let hint = "Pass a smaller value, or raise the limit with configure_operation().";
    check_body(what, json, limit, hint)
}

/// Like [`check`] for a request or message. Also rejects it if the contract's paths cannot apply to it.
pub fn check_request(what: impl Display + Copy, json: Json<'_>, contract: &Contract) -> Result<()> {
    check(what, json, contract.max_request_bytes)?;
    require_decoded(what, json, contract.has_request_paths())
}

/// Like [`check_request`], for the response of work that the error rolls back.
pub fn check_response(json: Json<'_>, contract: &Contract) -> Result<()> {
    check_attempt_response(json, contract)?;
    require_decoded(
        "response",
        json,
        !contract.redacted_response_paths.is_empty(),
    )
}

/// Accepts JSON that was encoded twice, because the provider has acted. `stored_response` redacts inside the string.
pub fn check_attempt_response(json: Json<'_>, contract: &Contract) -> Result<()> {
    check("response", json, contract.max_response_bytes)
}

fn require_decoded(what: impl Display, json: Json<'_>, has_paths: bool) -> Result<()> {
    if has_paths && encoded::content(Node::from_json(json)).is_some() {
        return Err(Error::encoded_twice(what));
    }
    Ok(())
}

/// Validates a body that is only compared with a stored one, as in a retry. The size limit is [`MAX_BODY_BYTES`]
/// instead of the contract's limit, which may have been lowered since the first call.
pub fn check_compared(what: impl Display, json: Json<'_>) -> Result<()> {
    check_body(what, json, MAX_BODY_BYTES, "Pass a smaller value.")
}

/// Applies the default limits to the `message` argument of `consume_once`, whose contract has no size setting.
pub fn check_credit_body(json: Json<'_>) -> Result<()> {
    check_body("message", json, DEFAULT_BODY_BYTES, "Pass a smaller value.")
}

fn check_body(what: impl Display, json: Json<'_>, limit: usize, hint: &'static str) -> Result<()> {
    let size = json.varlena().len();
    if size > limit {
        return Err(Error::too_large(what, size, limit, hint));
    }
    let measured = text_size::measure(json);
    if measured.has_special_number {
        return Err(Error::not_finite(what));
    }
    if measured.bytes > limit {
        return Err(Error::too_large_as_text(what, measured.bytes, limit, hint));
    }
    if measured.levels > MAX_BODY_LEVELS {
        return Err(Error::too_deep(what, measured.levels));
    }
    Ok(())
}
