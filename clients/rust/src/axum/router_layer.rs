//! The layer for a whole router.

use std::fmt;
use std::sync::Arc;

use axum::http::request::Parts;

use super::layer::{HasMode, IdempotencyLayer};
use super::service::{Exemption, Idempotency};
use crate::http::Config;

/// The layer for a whole router, which [`IdempotencyLayer::exempt`] creates. The [module](super#a-whole-router) has an
/// example.
///
/// It has no options, so that a route's own layer cannot be derived from it and inherit the exemption:
///
/// ```compile_fail,E0599
/// # fn derive(layer: pg_idempotency::axum::IdempotencyLayer) {
/// let outer = layer.exempt(|request| request.uri.path() == "/payments");
/// let payments = outer.clone().operation("charge:v1");
/// # }
/// ```
#[derive(Clone)]
#[must_use]
pub struct RouterLayer {
    config: Arc<Config>,
    exemption: Arc<Exemption>,
}

impl<M> IdempotencyLayer<M> {
    /// Turns this into the layer for [a whole router](super#a-whole-router), which ignores the key of each request that
    /// `test` selects. Call it after setting the options.
    ///
    /// An exempt route can have its own layer. Without one, its [`Tx`](super::Tx) is the same as for a request without
    /// a key, so `scope_setting` still applies and needs a scope.
    ///
    /// `test` runs when the request reaches the layer. Compare the extension
    /// [`MatchedPath`](axum::extract::MatchedPath), which is the route's pattern with the prefixes of all nested routers,
    /// such as `/users/{id}/tokens`. It is absent for a fallback, and outside a service from `nest_service`.
    pub fn exempt(self, test: impl Fn(&Parts) -> bool + Send + Sync + 'static) -> RouterLayer
    where
        M: HasMode,
    {
        RouterLayer { config: self.0, exemption: Arc::new(test) }
    }
}

impl<S> tower_layer::Layer<S> for RouterLayer {
    type Service = Idempotency<S>;

    fn layer(&self, inner: S) -> Idempotency<S> {
        Idempotency { inner, config: Arc::clone(&self.config), exemption: Some(Arc::clone(&self.exemption)) }
    }
}

impl fmt::Debug for RouterLayer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("RouterLayer").field("operation", &self.config.operation).finish_non_exhaustive()
    }
}
