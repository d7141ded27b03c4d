//! The layers that run inside the layer that holds the key. Functions cannot be compared, so the results of their scope
//! and key functions are, and their other functions are called in addition to the outer layer's.

use std::sync::{Arc, Mutex, PoisonError};

use axum::http::request::Parts;

use super::options::Config;
use crate::database::{Error, Key, Mistake};

/// The request extension with the key that a layer holds.
#[derive(Clone)]
struct HeldKey {
    scope: String,
    key: String,
}

/// The request extension in which the inner layers register. All copies of the request share the list with the outer
/// layer.
#[derive(Clone, Default)]
pub(crate) struct InnerLayers(Arc<Mutex<Vec<Arc<Config>>>>);

impl InnerLayers {
    pub fn of(request: &Parts) -> Self {
        request.extensions.get().cloned().unwrap_or_default()
    }

    pub fn to_vec(&self) -> Vec<Arc<Config>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the functions that `outer` and these layers have for an option. Clones of a layer share one function.
    pub fn functions<F: ?Sized>(&self, outer: &Config, option: impl Fn(&Config) -> Option<&Arc<F>>) -> Vec<Arc<F>> {
        let mut functions: Vec<_> = option(outer).into_iter().cloned().collect();
        for function in self.to_vec().iter().filter_map(|inner| option(inner)) {
            if !functions.iter().any(|known| Arc::ptr_eq(known, function)) {
                functions.push(Arc::clone(function));
            }
        }
        functions
    }
}

/// Registers an inner layer, and compares its scope and key with the held ones. If `Tx` has not been extracted yet,
/// leaves the comparison to [`resolve`] and [`hold`].
pub(crate) fn enter(outer: &Config, inner: &Arc<Config>, request: &Parts) -> Result<(), Error> {
    InnerLayers::of(request).0.lock().unwrap_or_else(PoisonError::into_inner).push(Arc::clone(inner));
    let Some(HeldKey { scope, key }) = request.extensions.get() else { return Ok(()) };
    require_same_scope(scope, inner, request)?;
    require_same_key(key, outer, inner, request)
}

/// Returns the outermost scope that is not `UNPROTECTED`. Fails if a layer inside it has another one.
pub(super) fn resolve(mut scope: Option<String>, request: &Parts) -> Result<Option<String>, Error> {
    for inner in InnerLayers::of(request).to_vec() {
        match &scope {
            Some(outer) => require_same_scope(outer, &inner, request)?,
            None => scope = (inner.scope)(request).validate()?,
        }
    }
    Ok(scope)
}

/// Notes the key of `outer` for the layers that are still to come. Fails if an inner layer reads another key.
pub(super) fn hold(outer: &Config, key: &Key, request: &mut Parts) -> Result<(), Error> {
    request.extensions.insert(HeldKey { scope: key.scope.clone(), key: key.key.clone() });
    InnerLayers::of(request).to_vec().iter().try_for_each(|inner| require_same_key(&key.key, outer, inner, request))
}

/// If the scopes differed, users whom the inner layer tells apart would receive each other's responses.
fn require_same_scope(held: &str, inner: &Config, request: &Parts) -> Result<(), Error> {
    let is_same = (inner.scope)(request).validate()?.as_deref() == Some(held);
    if is_same { Ok(()) } else { Err(conflict("scope", request)) }
}

/// If the keys differed, a retry with the inner layer's key could run again.
fn require_same_key(held: &str, outer: &Config, inner: &Config, request: &Parts) -> Result<(), Error> {
    let source = &inner.key_source;
    if source.is_same(&outer.key_source)
        || !source.is_present(request)
        || source.read(request).is_ok_and(|it| it == held)
    {
        return Ok(());
    }
    Err(conflict("key", request))
}

fn conflict(name: &str, request: &Parts) -> Error {
    Mistake::NESTING.error(&format!(
        "{}: the route's layer runs inside another layer, which has another {name} for this request; exempt the route \
         from the outer layer",
        route(request)
    ))
}

/// Returns the route's pattern, for messages. The path itself could contain the client's data.
pub(crate) fn route(request: &Parts) -> &str {
    request.extensions.get().map_or("a fallback", axum::extract::MatchedPath::as_str)
}
