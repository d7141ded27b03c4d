//! One layer for all write routes of a router, as an alternative to the layer per route in lib.rs.

use axum::extract::MatchedPath;
use axum::http::StatusCode;
use axum::routing::MethodRouter;
use axum::{Router, middleware};
use pg_idempotency::axum::{CaptureLayer, IdempotencyLayer, Mode};

use crate::Customer;

/// Protects `routes` in transaction mode. `invite` sends mail, so it is exempt and has its own layer.
pub fn app<M>(routes: Router, invite: MethodRouter, layer: IdempotencyLayer<M>) -> Router {
    let inviting = layer.clone().mode(Mode::Attempt).operation("app:v1");
    let routes = routes.route("/invitations", invite.route_layer(inviting));
    protect(routes, layer.mode(Mode::Transaction))
}

pub fn protect(routes: Router, layer: IdempotencyLayer) -> Router {
    routes
        .route_layer(layer.exempt(|request| {
            let route = request.extensions.get().map(MatchedPath::as_str);
            matches!(route, Some("/users/{id}/tokens" | "/invitations" | "/payments"))
        }))
        // Otherwise, the layer also wraps axum's response to a wrong method.
        .method_not_allowed_fallback(async || StatusCode::METHOD_NOT_ALLOWED)
        .route_layer(middleware::from_extractor::<Customer>())
        .layer(CaptureLayer)
}
