//! Rejects a scope, subscriber, key or message ID that was built from a missing value, because unrelated calls would
//! share its record. A client or producer in another language may have built it.

use super::errors::Error;
use super::troubleshooting::Mistake;

const CHECK: &str = "check that the value from which it is built is not missing";
const APPEND: &str = "append a character to them";

/// Returns the missing value in a name that is certainly a mistake.
pub(crate) fn missing(name: &str) -> Option<&'static str> {
    let whole = ["undefined", "None", "NaN"].into_iter().find(|word| name == *word);
    whole.or_else(|| ["[object Object]", "[object Promise]"].into_iter().find(|word| name.contains(word)))
}

/// Returns the missing value at the end of a name that can also be real, such as the branch `feature/null`.
fn doubtful(name: &str) -> Option<&'static str> {
    ["undefined", "null", "None", "NaN"].into_iter().find(|word| {
        name.strip_suffix(word).is_some_and(|start| match *word {
            "undefined" => true,
            // A random ID ends in these three letters too often, but it has other capitals.
            "NaN" if start.contains(|it: char| it.is_ascii_uppercase()) => false,
            _ => !start.ends_with(|it: char| it.is_ascii_alphanumeric()),
        })
    })
}

/// Rejects a certain mistake. Call it before the first statement.
pub(crate) fn check(argument: &str, name: &str) -> Result<(), Error> {
    let Some(word) = missing(name) else { return Ok(()) };
    Err(error(argument, &format!("contains {word}, so unrelated calls would share a record; {CHECK}")))
}

/// Rejects a replay in a doubtful scope, even for an equal request, because two users can send the same one.
pub(crate) fn check_repeated_scope(scope: &str) -> Result<(), Error> {
    reject_doubtful("scope", scope, APPEND)
}

/// Rejects the repetition of a doubtful key or message ID, unless the database has compared its JSON `content`.
pub(crate) fn check_repeated(argument: &str, name: &str, content: &str) -> Result<(), Error> {
    if content == "null" { reject_doubtful(argument, name, "pass the request or message") } else { Ok(()) }
}

/// Like [`check_repeated`], for a key that the application has built. Equal requests do not excuse `undefined` or
/// `None`, which no real key ends in, because two orders can have the same amount.
pub(crate) fn check_repeated_own_key(key: &str, request: &str) -> Result<(), Error> {
    match doubtful(key) {
        Some("undefined" | "None") => reject_doubtful("key", key, APPEND),
        _ => check_repeated("key", key, request),
    }
}

fn reject_doubtful(argument: &str, name: &str, remedy: &str) -> Result<(), Error> {
    let Some(word) = doubtful(name) else { return Ok(()) };
    let problem = format!("ends in {word}, so its record may be that of an unrelated call");
    Err(error(argument, &format!("{problem}; {CHECK}; if such names are intended, {remedy}")))
}

fn error(argument: &str, problem: &str) -> Error {
    let entry = if argument == "scope" { Mistake::SCOPE } else { Mistake::NAME };
    entry.error(&format!("the {argument} {problem}"))
}
