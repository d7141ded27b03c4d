//! The scope of a layer that runs inside the layer that holds the key. If the two differed, users whom the inner
//! layer tells apart would receive each other's responses.

use std::sync::Arc;

use axum::http::request::Parts;

use super::options::Config;
use crate::database::{Error, Mistake};

/// The request extension with the scope in which a layer holds the key.
#[derive(Clone)]
pub(super) struct HeldScope(pub String);

/// The request extension with the inner layers whose scopes are not known until `Tx` is extracted.
#[derive(Clone, Default)]
struct InnerLayers(Vec<Arc<Config>>);

/// Compares the inner layer's scope with that of the key. If the key has no scope yet, leaves that to [`resolve`].
pub(crate) fn enter(inner: &Arc<Config>, request: &mut Parts) -> Result<(), Error> {
    match request.extensions.get() {
        Some(HeldScope(held)) => require_same(held, inner, request),
        None => {
            request.extensions.get_or_insert_default::<InnerLayers>().0.push(Arc::clone(inner));
            Ok(())
        }
    }
}

/// Returns the outermost scope that is not `UNPROTECTED`. Fails if a layer inside it has another one.
pub(super) fn resolve(mut scope: Option<String>, request: &Parts) -> Result<Option<String>, Error> {
    for inner in request.extensions.get().into_iter().flat_map(|InnerLayers(layers)| layers) {
        match &scope {
            Some(outer) => require_same(outer, inner, request)?,
            None => scope = (inner.scope)(request).validate()?,
        }
    }
    Ok(scope)
}

fn require_same(outer: &str, inner: &Config, request: &Parts) -> Result<(), Error> {
    if (inner.scope)(request).validate()?.as_deref() == Some(outer) {
        return Ok(());
    }
    Err(Mistake::NESTING.error(&format!(
        "{}: the route's layer runs inside another layer, which has another scope for this request; exempt the route \
         from the outer layer",
        route(request)
    )))
}

/// Returns the route's pattern, for messages. The path itself could contain the client's data.
pub(crate) fn route(request: &Parts) -> &str {
    request.extensions.get().map_or("a fallback", axum::extract::MatchedPath::as_str)
}
