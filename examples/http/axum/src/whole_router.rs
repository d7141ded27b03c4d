//! One layer for all write routes of a router, as an alternative to the layer per route in lib.rs.

use axum::extract::MatchedPath;
use axum::http::StatusCode;
use axum::{Router, middleware};
use pg_idempotency::axum::{CaptureLayer, IdempotencyLayer};

use crate::Customer;

/// `layer` has either mode. The exempt routes can have their own layers.
pub fn protect(routes: Router, layer: IdempotencyLayer) -> Router {
    routes
        .route_layer(layer.exempt(|request| {
            let route = request.extensions.get().map(MatchedPath::as_str);
            matches!(route, Some("/users/{id}/tokens" | "/payments"))
        }))
        // Otherwise, the layer also wraps axum's response to a wrong method.
        .method_not_allowed_fallback(async || StatusCode::METHOD_NOT_ALLOWED)
        .route_layer(middleware::from_extractor::<Customer>())
        .layer(CaptureLayer)
}
