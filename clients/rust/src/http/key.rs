//! The key, scope and fingerprint of a request, for both modes.

use std::borrow::Cow;
use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{HeaderName, Method};
use axum::response::{IntoResponse, Response};

use super::config::Config;
use super::event::Observer;
use super::upload::Upload;
use super::{Fingerprint, RequestOutcome};
use crate::{Detail, Error, Key, sql};

type KeyFunction = dyn Fn(&Parts) -> Option<String> + Send + Sync;

/// Where a request's key comes from. The function replaces the header.
#[derive(Clone)]
pub(super) struct KeySource {
    pub header: Cow<'static, str>,
    pub function: Option<Arc<KeyFunction>>,
}

impl Default for KeySource {
    fn default() -> Self {
        Self { header: "Idempotency-Key".into(), function: None }
    }
}

impl KeySource {
    /// Also true if the header's name is invalid, so that `read` reports it.
    pub fn is_present(&self, request: &Parts) -> bool {
        match &self.function {
            Some(function) => function(request).is_some(),
            None => HeaderName::try_from(&*self.header).map_or(true, |name| request.headers.contains_key(name)),
        }
    }

    /// Returns the key, and fails if there is none. The database checks its length.
    pub fn read(&self, request: &Parts) -> Result<String, Error> {
        let invalid = |message| Error::InvalidKey(Detail::new(message));
        if let Some(function) = &self.function {
            return match function(request) {
                None => Err("is required"),
                Some(key) if key.is_empty() => Err("is empty"),
                Some(key) if key.contains('\0') => Err("contains NUL"),
                Some(key) => Ok(key),
            }
            .map_err(|fault| invalid(format!("the idempotency key {fault}")));
        }
        let name = HeaderName::try_from(&*self.header)
            .map_err(|_| Error::configuration(format!("key_header {:?} is not a valid header name", self.header)))?;
        let mut values = request.headers.get_all(name).iter();
        let key = match (values.next(), values.next()) {
            (None, _) => Err("is required".into()),
            (Some(_), Some(_)) => Err("is repeated; send it once".into()),
            (Some(value), None) => unquote(value.as_bytes().trim_ascii()),
        };
        key.map_err(|fault| invalid(format!("the {} header {fault}", self.header)))
    }
}

pub(super) fn takes_key(method: &Method) -> bool {
    !matches!(*method, Method::GET | Method::HEAD | Method::OPTIONS)
}

pub(super) enum Identity {
    NoKey,
    /// The request has a key, but its scope is `UNPROTECTED`.
    Ignored,
    /// The key and the fingerprint.
    Keyed(Key, String),
}

pub(super) const IGNORED_KEY: &str = "an idempotency key was ignored, because the scope function returned \
    Scope::UNPROTECTED; unless the client is a guest, a retry can repeat its effect, so authenticate before the Tx \
    extractor runs, or in attempt mode before the layer";

/// Reads the body only if the request has a valid scope and key. `upload` is the body as the layer received it.
pub(super) async fn identify(
    config: &Config,
    request: &Parts,
    upload: &Upload,
    observer: &Observer,
) -> Result<Identity, Response> {
    let has_key = config.key_source.is_present(request);
    if !config.required && !has_key {
        return Ok(Identity::NoKey);
    }
    let Some(key) = key(config, request).transpose() else { return Ok(Identity::Ignored) };
    if has_key {
        observer.begin(key.as_ref().ok());
    }
    let identity = async {
        let key = key.map_err(Error::into_response)?;
        let fingerprint = Fingerprint::of(request, upload.read().await?, config.fingerprint_secret.as_ref()).await;
        let encoded = fingerprint.and_then(|fingerprint| sql::encode_request(&fingerprint));
        Ok(Identity::Keyed(key, encoded.map_err(Error::into_response)?))
    };
    identity.await.inspect_err(|error: &Response| observer.set(RequestOutcome::of_rejection(error.status().as_u16())))
}

/// Returns `None` for an unprotected request.
pub(super) fn scope(config: &Config, request: &Parts) -> Result<Option<String>, Error> {
    match (config.scope)(request).validate()? {
        None if config.required || config.scope_setting.is_some() => {
            Err(Error::configuration("Scope::UNPROTECTED conflicts with required and scope_setting"))
        }
        scope => Ok(scope),
    }
}

fn key(config: &Config, request: &Parts) -> Result<Option<Key>, Error> {
    let Some(scope) = scope(config, request)? else { return Ok(None) };
    let operation = &config.operation;
    // The database's error would reach the client as status 400.
    if !is_operation(operation) {
        let message = format!("operation '{operation}' must be a name and a version, such as 'orders:v1'");
        return Err(Error::configuration(message));
    }
    let key = Key::new(scope, operation, config.key_source.read(request)?);
    Ok(Some(Key { options: config.options.clone(), lease: config.lease, ..key }))
}

fn is_operation(operation: &str) -> bool {
    let Some((name, version)) = operation.split_once(":v") else { return false };
    let alphanumeric = |character: char| character.is_ascii_lowercase() || character.is_ascii_digit();
    name.starts_with(alphanumeric)
        && name.chars().all(|character| alphanumeric(character) || "_.-".contains(character))
        && !version.is_empty()
        && version.bytes().all(|byte| byte.is_ascii_digit())
}

fn unquote(value: &[u8]) -> Result<String, String> {
    if let Some(byte) = value.iter().find(|byte| !matches!(byte, b' '..=b'~')) {
        return Err(format!("contains the byte 0x{byte:02X}; use printable ASCII characters"));
    }
    let quoted = value.strip_prefix(b"\"").and_then(|rest| rest.strip_suffix(b"\""));
    let (mut bytes, mut key) = (quoted.unwrap_or(value).iter(), String::new());
    while let Some(&byte) = bytes.next() {
        key.push(char::from(match byte {
            b',' => return Err("contains a comma, which marks a repeated header; send one key without commas".into()),
            b'"' => return Err("contains an unmatched quotation mark; inside quotes, write it as \\\"".into()),
            b'\\' if quoted.is_some() => match bytes.next() {
                Some(&escaped @ (b'"' | b'\\')) => escaped,
                _ => return Err("contains an invalid escape; inside quotes, only \\\" and \\\\ are allowed".into()),
            },
            _ => byte,
        }));
    }
    if key.is_empty() { Err("is empty".into()) } else { Ok(key) }
}
