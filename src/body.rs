//! Enforces the limits on a body, which is a request, response or message: its size as `jsonb` and as text, and its
//! nesting depth. Also rejects NaN and infinite numbers.

use crate::error::{Error, Result};
use crate::limits::stored::{BODY_BYTES, BODY_LEVELS};
use crate::limits::DEFAULT_BODY_BYTES;
use crate::pg::printed::printed;
use crate::value::Json;
use core::fmt::Display;

/// Rejects a body that exceeds `most` bytes, is nested too deeply or has a number that is not finite. Call this before
/// storing anything.
pub fn admit(what: impl Display, json: Json<'_>, most: usize) -> Result<()> {
    let hint = "Pass a smaller value, or raise the limit with configure_operation().";
    within(what, json, most, hint)
}

/// Validates a body that is only compared with a stored one, as in a retry. The size limit is [`BODY_BYTES`] instead of
/// the contract's limit, which may have been lowered since the first call.
pub fn admit_compared(what: impl Display, json: Json<'_>) -> Result<()> {
    within(what, json, BODY_BYTES, "Pass a smaller value.")
}

/// Applies the default limits to a message of `consume_once`, whose contract has no size setting.
pub fn admit_message(json: Json<'_>) -> Result<()> {
    within("message", json, DEFAULT_BODY_BYTES, "Pass a smaller value.")
}

fn within(what: impl Display, json: Json<'_>, most: usize, hint: &'static str) -> Result<()> {
    let too_large = |size: usize, as_text: &str| {
        Err(Error::argument(
            format!("{what} is too large{as_text}: {size} bytes, at most {most} are allowed"),
            hint,
        ))
    };
    let size = json.image().len();
    if size > most {
        return too_large(size, "");
    }
    let printed = printed(json);
    if printed.has_special_number {
        return Err(Error::argument(
            format!("{what} contains NaN or an infinite number"),
            "JSON has no such numbers, so a dump of the value could not be restored. Pass them as strings.",
        ));
    }
    if printed.bytes > most {
        return too_large(printed.bytes, " as text");
    }
    if printed.levels > BODY_LEVELS {
        return Err(Error::argument(
            format!(
                "{what} is nested too deeply: {} levels, at most {BODY_LEVELS} are allowed",
                printed.levels
            ),
            "Reduce the nesting of arrays and objects.",
        ));
    }
    Ok(())
}
