//! Identifies a request by its scope, key and fingerprint, for both modes.

use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};

use super::events::RequestOutcome;
use super::fingerprint::Fingerprint;
use super::inner_layers;
use super::key::KeyRequired;
use super::observer::Observer;
use super::options::Config;
use super::upload::Upload;
use crate::database::{Error, Key, Mistake, json};

pub(crate) enum Identity {
    NoKey,
    /// The request has a key, but its scope is `UNPROTECTED`.
    Ignored,
    /// The key and the fingerprint.
    Keyed(Key, String),
}

pub(crate) const IGNORED_KEY: &str = "an idempotency key was ignored, because the scope function returned \
    Scope::UNPROTECTED; unless the client is a guest, a retry can repeat its effect, so authenticate before the Tx \
    extractor runs, or in attempt mode before the layer";

/// Returns the request's key and fingerprint, or the response that rejects it. Reads the body only if the request has a
/// valid scope and key. `upload` is the body as the layer received it.
pub(crate) async fn identify(
    config: &Config,
    request: &mut Parts,
    upload: &Upload,
    observer: &Observer,
) -> Result<Identity, Response> {
    let has_key = config.key_source.is_present(request);
    if !config.required && !has_key {
        return Ok(Identity::NoKey);
    }
    let Some(scope) = scope(config, request).transpose() else { return Ok(Identity::Ignored) };
    let key = scope.and_then(|scope| {
        let key = Key::new(scope, &config.operation, config.key_source.read(request)?);
        key.check()?;
        Ok(Key { options: config.options.clone(), lease: config.lease, ..key })
    });
    if has_key {
        observer.begin(key.as_ref().ok());
    }
    let identity = async {
        let mut key = key.map_err(Error::into_response)?;
        inner_layers::hold(config, &key, request).map_err(Error::into_response)?;
        let body = upload.read(request).await?;
        let fingerprint = Fingerprint::new(request, body, config.fingerprint_secret.as_ref(), &key.scope, &key.key);
        let fingerprint = fingerprint.await.map_err(Error::into_response)?;
        key.has_password = fingerprint.has_password();
        Ok(Identity::Keyed(key, json::encode_request(&fingerprint).map_err(Error::into_response)?))
    };
    identity.await.inspect_err(|error: &Response| observer.set_by_status(error.status(), RequestOutcome::Rejected))
}

/// Calls the scope functions and validates their results. Returns `None` for an unprotected request.
pub(crate) fn scope(config: &Config, request: &Parts) -> Result<Option<String>, Error> {
    let conflict = || Mistake::SCOPE.error("Scope::UNPROTECTED conflicts with required and scope_setting");
    let own = (config.scope)(request).validate()?;
    if own.is_none() && (config.required || config.scope_setting.is_some()) {
        return Err(conflict());
    }
    match inner_layers::resolve(own, request)? {
        None if request.extensions.get::<KeyRequired>().is_some() => Err(conflict()),
        scope => Ok(scope),
    }
}
