//! Attempt mode together with other layers, and the resources of a layer.

use axum::http::StatusCode;
use axum::middleware;
use axum::response::Redirect;
use axum::{Router, routing::post};
use pg_idempotency::axum::CaptureLayer;

use crate::support::{Database, app, keyed, send};

#[tokio::test]
async fn success_that_middleware_replaces_with_a_redirect_is_not_stored() {
    let database = Database::new(1).await;
    let routes = Router::new().route("/", post(async || StatusCode::CREATED)).route_layer(database.attempt_layer());
    let failed_commit = middleware::map_response(async |_: axum::response::Response| Redirect::to("/error"));
    assert_eq!(send(&routes.clone().layer(failed_commit).layer(CaptureLayer), keyed("k")).await.status, 303);
    assert_eq!(database.settled("http:v1", "k").await, "unknown");
}

#[tokio::test]
async fn dropped_layer_closes_its_connections() {
    let database = Database::new(1).await;
    assert_eq!(send(&app(async || {}, database.attempt_layer()), keyed("k")).await.status, 200);
    let open = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'app'";
    database.until(open, "0").await;
}
