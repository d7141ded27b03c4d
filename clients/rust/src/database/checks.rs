//! The valid values of options, for the layer and the core functions.

use std::time::Duration;

use super::errors::Error;
use super::troubleshooting::Mistake;

/// The resolution of Tokio's timers.
const SHORTEST: Duration = Duration::from_millis(1);
const LONGEST_LEASE: Duration = Duration::from_secs(30 * 24 * 3600);

fn require(is_valid: bool, message: &str) -> Result<(), Error> {
    if is_valid { Ok(()) } else { Err(Mistake::OPTION.error(message)) }
}

pub(crate) fn schema(name: &str) -> Result<(), Error> {
    require(!name.is_empty() && !name.contains('\0'), "schema must be the name of a schema, such as \"idempotency\"")
}

pub(crate) fn lease(lease: Duration) -> Result<(), Error> {
    require((SHORTEST..=LONGEST_LEASE).contains(&lease), "lease must be 1 millisecond to 30 days")
}

pub(crate) fn limit<T: Default + PartialEq>(option: &str, value: T) -> Result<(), Error> {
    require(value != T::default(), &format!("{option} must not be zero; for no limit, pass its type's MAX"))
}

/// Checks the recovery job's `attempt_timeout`. With no time to finish, a running handler would be declared to have
/// done nothing.
pub(crate) fn recovery_timeout(timeout: Duration) -> Result<(), Error> {
    require(timeout >= SHORTEST, "attempt_timeout must be at least 1 millisecond; pass that of the operation's routes")
}

/// Checks the form `name:vN`. The database's error for an invalid operation would reach the client as status 400.
pub(crate) fn operation(operation: &str) -> Result<(), Error> {
    let is_plain = |it: char| it.is_ascii_lowercase() || it.is_ascii_digit();
    let is_valid = operation.split_once(":v").is_some_and(|(name, version)| {
        let is_name = name.starts_with(is_plain) && name.chars().all(|it| is_plain(it) || "_.-".contains(it));
        is_name && !version.is_empty() && version.bytes().all(|it| it.is_ascii_digit())
    });
    let message = "operation must be a lowercase name and a version of at most 255 bytes, such as \"orders:v1\"";
    require(is_valid && operation.len() <= 255, message)
}

pub(crate) fn key_header(name: &str) -> Result<(), Error> {
    let is_token = |it: u8| it.is_ascii_alphanumeric() || b"!#$%&'*+-.^_`|~".contains(&it);
    // No client sends the name that a header has in CGI and Django, so no request would be protected.
    let is_variable = name.to_ascii_uppercase().starts_with("HTTP_");
    let message = "key_header must be the name of a header as clients send it, such as \"Idempotency-Key\"";
    require(!name.is_empty() && name.bytes().all(is_token) && !is_variable, message)
}

pub(crate) fn scope_setting(name: &str) -> Result<(), Error> {
    let is_letter = |it: char| it.is_ascii_alphabetic() || it == '_' || !it.is_ascii();
    let is_identifier = |part: &str| {
        part.starts_with(is_letter) && part.chars().all(|it| is_letter(it) || it.is_ascii_digit() || it == '$')
    };
    // Other built-in settings cannot hold a scope.
    let is_built_in = ["role", "search_path", "application_name"].iter().any(|it| name.eq_ignore_ascii_case(it));
    let is_custom = name.contains('.') && name.split('.').all(is_identifier);
    require(is_built_in || is_custom, "scope_setting must be the name of a setting, such as \"app.tenant\"")
}

pub(crate) fn fingerprint_secret(secret: &[u8]) -> Result<(), Error> {
    require(!secret.is_empty(), "fingerprint_secret is empty; check its environment variable")
}
