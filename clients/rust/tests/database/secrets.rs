//! The option `fingerprint_secret`. The shared cases cover its digests, and the conformance suite a change of secret.

use pg_idempotency::Error;
use pg_idempotency::axum::{IdempotencyLayer, Mode};
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;
use tower_layer::Layer;

fn layer() -> IdempotencyLayer {
    IdempotencyLayer::new(PgPool::connect_lazy_with(PgConnectOptions::new()), |_| "ada").mode(Mode::Transaction)
}

#[tokio::test]
async fn empty_secret_is_rejected() {
    let error = layer().fingerprint_secret("").unwrap_err();
    assert!(matches!(error, Error::Configuration(_)) && error.to_string().contains("fingerprint_secret"), "{error}");
}

#[tokio::test]
async fn debug_output_does_not_depend_on_the_secret() {
    let shown = |layer: IdempotencyLayer| format!("{layer:?} {:?}", layer.layer(()));
    assert_eq!(shown(layer().fingerprint_secret("hunter2").unwrap()), shown(layer()));
}
