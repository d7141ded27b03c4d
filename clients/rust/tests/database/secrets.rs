//! Passwords and `fingerprint_secret`. The shared cases cover the digests, and the conformance suite a change of secret.

use axum::body::Body;
use axum::http::{StatusCode, request::Builder};
use axum::{Json, Router, routing::post};
use pg_idempotency::Error;
use pg_idempotency::axum::{Commit, IdempotencyLayer, Keyed, Mode, Tx};
use serde_json::Value;
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;
use tower_layer::Layer;

use crate::cases::{cases, text};
use crate::support::{Database, app, keyed, send_body};

const SIGN_UP: &str = r#"{"password": "tulip7"}"#;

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

fn json(request: Builder) -> Builder {
    request.header("content-type", "application/json")
}

/// Builds the request and the body of a case of `passwords`.
fn request(case: &Value) -> (Builder, String) {
    let (request, part) = (keyed("k"), &case["part"]);
    if let Some(query) = case["query"].as_str() {
        (request.uri(format!("/?{query}")), String::new())
    } else if part.is_null() {
        (request.header("content-type", text(&case["content_type"])), text(&case["body"]).into())
    } else {
        let file = part["filename"].as_str().map(|name| format!("; filename=\"{name}\"")).unwrap_or_default();
        let head = format!("Content-Disposition: form-data; name={}{file}", part["name"]);
        let body = format!("--b\r\n{head}\r\n\r\n{}\r\n--b--\r\n", text(&part["content"]));
        (request.header("content-type", "multipart/form-data; boundary=b"), body)
    }
}

fn echo_fingerprint() -> Router {
    Router::new().route("/", post(async |request: Keyed<Body>| Json(request.fingerprint)))
}

#[tokio::test]
async fn only_a_password_without_a_secret_gets_a_slow_digest() {
    let with_secret = echo_fingerprint().route_layer(layer().fingerprint_secret("secret").unwrap());
    for case in cases("passwords") {
        let is_slow = async |app: &Router| {
            let (request, body) = request(&case);
            let response = send_body(app, request, body).await;
            assert_eq!(response.status, 200, "{case}");
            String::from_utf8_lossy(&response.body).contains("scrypt:")
        };
        assert_eq!(is_slow(&echo_fingerprint()).await, case["has_password"], "{case}");
        assert!(!is_slow(&with_secret).await, "{case}");
    }
}

#[tokio::test]
async fn keyed_salts_a_slow_digest_with_the_key() {
    let fingerprint = async |key| send_body(&echo_fingerprint(), json(keyed(key)), SIGN_UP).await.body;
    let first = fingerprint("k").await;
    assert_eq!(first, fingerprint("k").await);
    assert_ne!(first, fingerprint("other").await);
}

#[tokio::test]
async fn request_with_a_password_is_compared_and_replayed() {
    let database = Database::new(1).await;
    for mode in [Mode::Transaction, Mode::Attempt] {
        let app = app(async |_: Tx| {}, database.layer().mode(mode));
        let send = async |body| send_body(&app, json(keyed(mode.as_str())), body).await;
        assert_eq!(send(SIGN_UP).await.status, 200, "{mode:?}");
        assert!(send(SIGN_UP).await.replayed, "{mode:?}");
        assert_eq!(send(r#"{"password": "tulip8"}"#).await.problem(), (422, "request_mismatch".into()), "{mode:?}");
    }
}

#[tokio::test]
async fn validation_error_is_stored_only_without_a_password() {
    let database = Database::new(1).await;
    let cases = [(SIGN_UP, 400, 410), (SIGN_UP, 422, 410), (SIGN_UP, 403, 403), (r#"{"name": "tulip7"}"#, 422, 422)];
    for mode in [Mode::Transaction, Mode::Attempt] {
        for (index, (body, status, retry_status)) in cases.into_iter().enumerate() {
            let quote = async move |_: Tx, body: String| (StatusCode::from_u16(status).unwrap(), Commit, body);
            let (app, key) = (app(quote, database.layer().mode(mode)), format!("{mode:?} {index}"));
            let first = send_body(&app, json(keyed(&key)), body).await;
            assert_eq!((first.status, &first.body[..]), (status, body.as_bytes()), "{key}");
            let retry = send_body(&app, json(keyed(&key)), body).await;
            assert_eq!(retry.status, retry_status, "{key}");
            assert!(retry.replayed, "{key}");
        }
    }
}
