//! The option `fingerprint_secret`. The shared cases cover its digests, and the conformance suite a change of secret.

use axum::body::Body;
use axum::http::{Request, request::Builder};
use axum::{Router, routing::post};
use pg_idempotency::Error;
use pg_idempotency::axum::{IdempotencyLayer, Keyed, Mode, Tx};
use serde_json::Value;
use sqlx::PgPool;
use sqlx::postgres::PgConnectOptions;
use tower_layer::Layer;

use crate::cases::{cases, text};
use crate::support::{Database, Log, app, keyed, send_body};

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

#[tokio::test]
async fn only_a_password_needs_a_secret() {
    let plain = Router::new().route("/", post(async |_: Keyed<Body>| {}));
    let with_secret = plain.clone().route_layer(layer().fingerprint_secret("secret").unwrap());
    for case in cases("passwords") {
        let status = async |app| {
            let (request, body) = request(&case);
            send_body(app, request, body).await.status
        };
        assert_eq!(status(&plain).await, if case["needs_secret"] == true { 500 } else { 200 }, "{case}");
        assert_eq!(status(&with_secret).await, 200, "{case}");
    }
}

#[tokio::test]
async fn password_without_a_secret_fails_before_the_handler_and_the_record() {
    let database = Database::new(1).await;
    for mode in [Mode::Transaction, Mode::Attempt] {
        let (app, (log, _guard)) = (app(async |_: Tx| {}, database.layer().mode(mode)), Log::capture());
        assert_eq!(send_body(&app, json(keyed("k")), SIGN_UP).await.problem(), (500, "configuration".into()));
        assert_eq!([log.count("set fingerprint_secret"), log.count("tulip7")], [1, 0], "{mode:?}");
    }
    assert_eq!(database.text("SELECT count(*) FROM idempotency.idempotency_record").await, "0");
}

#[tokio::test]
async fn password_without_a_key_needs_no_secret() {
    let database = Database::new(1).await;
    for mode in [Mode::Transaction, Mode::Attempt] {
        let app = app(async |_: Tx| {}, database.layer().mode(mode));
        assert_eq!(send_body(&app, json(Request::post("/")), SIGN_UP).await.status, 200, "{mode:?}");
    }
}
