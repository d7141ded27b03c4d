//! One layer for a whole router, as the manual shows it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use axum::body::Body;
use axum::extract::{FromRequestParts, Request};
use axum::http::request::{Builder, Parts};
use axum::http::{Method, StatusCode};
use axum::middleware::{from_extractor, map_request, map_response};
use axum::routing::{any, get, post};
use axum::{Extension, Router};
use axum_app::whole_router::{app, protect};
use axum_app::{Customer, scope_of};
use pg_idempotency::Error;
use pg_idempotency::axum::{Commit, CurrentAttempt, IdempotencyLayer, Keyed, Mode, Scope, Tx};

use crate::support::{Database, Log, insert, send};

const MODES: [Mode; 2] = [Mode::Transaction, Mode::Attempt];
const KEYS: &str = "SELECT count(*) FROM idempotency.idempotency_record";

async fn order(mut tx: Tx) -> Result<String, Error> {
    Ok(insert(&mut tx, "lamp").await?.to_string())
}

fn layer(database: &Database, mode: Mode) -> IdempotencyLayer {
    IdempotencyLayer::new(database.pool.clone(), scope_of).mode(mode)
}

fn keyless(method: &str, path: &str) -> Builder {
    Request::builder().method(method).uri(path).header("Authorization", "Bearer ada")
}

fn keyed(mode: Mode, method: &str, path: &str) -> Builder {
    keyless(method, path).header("Idempotency-Key", format!("{mode:?} {method} {path}"))
}

#[test]
fn manual_shows_the_tested_function() {
    let example = include_str!("../../../../examples/http/axum/src/whole_router.rs");
    assert!(include_str!("../../../../docs/axum.md").contains(&example[example.find("pub fn app").unwrap()..]));
}

#[tokio::test]
async fn writes_are_replayed_after_authentication() {
    let database = Database::new(1).await;
    for mode in MODES {
        let routes = Router::new().nest("/shop", Router::new().route("/orders", any(order)));
        let app = protect(routes, layer(&database, mode));
        for method in ["POST", "PUT", "PATCH", "DELETE"] {
            let request = || keyed(mode, method, "/shop/orders");
            let (first, retry) = (send(&app, request()).await, send(&app, request()).await);
            assert_eq!(first.status, StatusCode::OK);
            assert!(!first.replayed);
            assert!(retry.replayed);
            assert_eq!(retry.body, first.body);
            let mut anonymous = request();
            anonymous.headers_mut().unwrap().remove("Authorization");
            assert_eq!(send(&app, anonymous).await.status, 401);
            assert_eq!(database.take_orders().await, ["lamp"], "{mode:?} {method}");
        }
    }
}

#[tokio::test]
async fn job_starts_once_and_finds_its_order() {
    let database = Database::new(1).await;
    let worker = database.observer.clone();
    let create = async move |mut tx: Tx| {
        tx.after_commit(async move {
            sqlx::query("UPDATE orders SET item = 'packed ' || item").execute(&worker).await.unwrap();
        });
        order(tx).await
    };
    let app = app(Router::new().route("/orders", post(create)), post(order), layer(&database, Mode::Transaction));
    for replayed in [false, true] {
        assert_eq!(send(&app, keyed(Mode::Transaction, "POST", "/orders")).await.replayed, replayed);
        database.until("SELECT item FROM orders", "packed lamp").await;
    }
}

#[tokio::test]
async fn wrong_codes_are_counted_despite_a_key() {
    let database = Database::new(1).await;
    let check = async |mut tx: Tx| {
        insert(&mut tx, "wrong code").await.unwrap();
        (StatusCode::FORBIDDEN, Commit, "wrong code")
    };
    let routes = Router::new().route("/users/{id}/tokens", post(check));
    let app = app(routes, post(order), layer(&database, Mode::Transaction));
    for _ in 0..3 {
        assert_eq!(send(&app, keyed(Mode::Transaction, "POST", "/users/7/tokens")).await.status, 403);
    }
    assert_eq!(database.take_orders().await.len(), 3);
}

#[tokio::test]
async fn mail_and_charge_are_not_repeated_after_a_failure() {
    static EFFECTS: AtomicUsize = AtomicUsize::new(0);
    let database = Database::new(1).await;
    let act_and_fail = post(async || {
        EFFECTS.fetch_add(1, Relaxed);
        StatusCode::BAD_GATEWAY
    });
    let pay = act_and_fail.clone().route_layer(layer(&database, Mode::Attempt).operation("pay:v1").required(true));
    let app = app(Router::new().route("/payments", pay), act_and_fail, layer(&database, Mode::Transaction));
    for path in ["/invitations", "/payments"] {
        let request = || keyed(Mode::Attempt, "POST", path);
        let (first, retry) = (send(&app, request()).await, send(&app, request()).await);
        assert_eq!(first.status, StatusCode::BAD_GATEWAY);
        assert_ne!(retry.status, StatusCode::BAD_GATEWAY);
        assert_eq!(EFFECTS.swap(0, Relaxed), 1, "{path}");
    }
}

#[tokio::test]
async fn other_requests_behave_as_without_the_layer() {
    let database = Database::new(1).await;
    // A WebSocket begins with GET in HTTP/1.1, and with CONNECT in HTTP/2.
    let socket =
        async |method: Method| if method == Method::GET { StatusCode::SWITCHING_PROTOCOLS } else { StatusCode::OK };
    let routes = Router::new().route("/orders", post(order).get(async || "orders")).route("/socket", any(socket));
    let twin = routes.clone().route_layer(from_extractor::<Customer>());
    for mode in MODES {
        let app = protect(routes.clone(), layer(&database, mode).required(true));
        for (method, path, status) in [
            ("GET", "/orders", 200),
            ("HEAD", "/orders", 200),
            ("PUT", "/orders", 405),
            ("POST", "/missing", 404),
            ("GET", "/socket", 101),
            ("CONNECT", "/socket", 200),
        ] {
            let expected = send(&twin, keyless(method, path)).await;
            assert_eq!(expected.status, status);
            for request in [keyless(method, path), keyed(mode, method, path), keyed(mode, method, path)] {
                assert_eq!(send(&app, request).await, expected, "{mode:?} {method} {path}");
            }
        }
    }
    assert_eq!(database.text(KEYS).await, "0");
}

#[tokio::test]
async fn exempt_route_has_a_transaction_without_a_key() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    let issue = async |tx, request: Request| {
        order(tx).await.unwrap();
        if request.uri().query().is_some() { StatusCode::BAD_REQUEST } else { StatusCode::OK }
    };
    let routes = Router::new().route("/users/{id}/tokens", post(issue).put(async || {}));
    for mode in MODES {
        let unscoped = IdempotencyLayer::new(database.pool.clone(), |_| -> i64 { panic!("scope was called") });
        let unscoped = unscoped.mode(mode).required(true).key_from(|_| panic!("key_from was called"));
        let app = protect(routes.clone(), unscoped.on_outcome(|_| tracing::warn!("on_outcome was called")));
        for (method, path, status) in
            [("POST", "/users/7/tokens", 200), ("POST", "/users/7/tokens?", 400), ("PUT", "/users/7/tokens", 200)]
        {
            for request in [keyless(method, path), keyed(mode, method, path), keyed(mode, method, path)] {
                let response = send(&app, request).await;
                assert_eq!(response.status, status, "{mode:?} {method} {path}");
                assert!(!response.replayed, "{mode:?} {method} {path}");
            }
        }
        let committed_orders = database.take_orders().await.len();
        assert_eq!(committed_orders, 3, "each successful POST commits, and each 400 rolls back");
    }
    assert_eq!(database.text(KEYS).await, "0");
    assert_eq!(log.count("WARN"), 0);
}

#[tokio::test]
async fn exempt_route_keeps_row_security() {
    let database = Database::new(1).await;
    let tenant = async |mut tx: Tx| -> String {
        sqlx::query_scalar("SELECT current_setting('app.tenant')").fetch_one(&mut *tx).await.unwrap()
    };
    let routes = Router::new().route("/users/{id}/tokens", post(tenant));
    for mode in MODES {
        let app = protect(routes.clone(), layer(&database, mode).scope_setting("app.tenant"));
        assert_eq!(send(&app, keyless("POST", "/users/7/tokens")).await.body, "ada");
    }
}

#[tokio::test]
async fn exempt_route_keeps_the_key_header() {
    let database = Database::new(1).await;
    let routes = Router::new().route("/payments", post(async |it: Keyed<Body>| it.key));
    for mode in MODES {
        let app = protect(routes.clone(), layer(&database, mode).scope_setting("app.tenant").key_header("X-Key"));
        assert_eq!(send(&app, keyless("POST", "/payments").header("X-Key", "k")).await.body, "k");
    }
}

#[tokio::test]
async fn exempt_route_follows_its_own_layer_in_transaction_mode() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    for mode in MODES {
        let outer = layer(&database, mode);
        let tokens = post(order).route_layer(outer.clone().mode(Mode::Transaction).store_body(false));
        let app = protect(Router::new().route("/users/{id}/tokens", tokens), outer);
        let request = || keyed(mode, "POST", "/users/7/tokens");
        let (first, retry) = (send(&app, request()).await, send(&app, request()).await);
        assert_eq!(first.status, StatusCode::OK, "{mode:?}");
        assert_eq!(retry.status, StatusCode::GONE, "{mode:?}");
        assert!(retry.replayed, "{mode:?}");
    }
    assert_eq!(database.text(KEYS).await, MODES.len().to_string());
    assert_eq!(log.count("WARN"), 0);
}

#[tokio::test]
async fn exempt_route_follows_its_own_layer_in_attempt_mode() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    for mode in MODES {
        let outer = layer(&database, mode);
        let payments = outer.clone().mode(Mode::Attempt).operation("charge:v1").required(true);
        let pay = post(async |attempt: CurrentAttempt| attempt.provider_key).route_layer(payments);
        let app = protect(Router::new().route("/payments", pay), outer);
        let request = || keyed(mode, "POST", "/payments");
        let (first, retry) = (send(&app, request()).await, send(&app, request()).await);
        assert_eq!(first.status, StatusCode::OK, "{mode:?}");
        assert_eq!(retry.status, StatusCode::OK, "{mode:?}");
        assert!(retry.replayed, "{mode:?}");
        let without_key = send(&app, keyless("POST", "/payments")).await;
        assert_eq!(without_key.status, StatusCode::BAD_REQUEST, "{mode:?}");
    }
    let one_per_mode = MODES.len().to_string();
    assert_eq!(database.text(&format!("{KEYS} WHERE operation = 'charge:v1'")).await, one_per_mode);
    assert_eq!(database.text(KEYS).await, one_per_mode);
    assert_eq!(log.count("WARN"), 0);
}

#[tokio::test]
async fn exempt_login_needs_its_own_layer_with_a_scope_setting() {
    let database = Database::new(1).await;
    let guest = IdempotencyLayer::new(database.pool.clone(), |_| Scope::UNPROTECTED).mode(Mode::Transaction);
    let outer = guest.clone().scope_setting("app.tenant").exempt(|_| true);
    let status_of = async |login| {
        let app = Router::new().route("/login", login).route_layer(outer.clone());
        send(&app, Request::post("/login")).await.status
    };
    let (without_layer, with_layer) = (post(order), post(order).route_layer(guest));
    assert_eq!(status_of(without_layer).await, StatusCode::INTERNAL_SERVER_ERROR);
    assert_eq!(status_of(with_layer).await, StatusCode::OK);
}

#[tokio::test]
async fn exemption_names_the_route_with_its_prefixes() {
    let database = Database::new(1).await;
    let (layer, tokens) = (layer(&database, Mode::Transaction), Router::new().route("/tokens", post(order)));
    let inside = Router::new().nest("/users/{id}", protect(tokens.clone(), layer.clone()));
    for app in [inside, protect(Router::new().nest("/users/{id}", tokens), layer)] {
        assert_eq!(send(&app, keyed(Mode::Transaction, "POST", "/users/7/tokens")).await.status, 200);
        assert_eq!(database.text(KEYS).await, "0");
    }
}

#[tokio::test]
async fn wrong_method_reaches_later_layers_and_uses_no_key() {
    let database = Database::new(1).await;
    let routes = Router::new().route("/orders", post(order));
    let cors = map_response(async |response: axum::response::Response| ([("vary", "origin")], response));
    let public = Router::new().route("/orders", get(async || {}));
    let without_fallback =
        routes.clone().route_layer(layer(&database, Mode::Transaction).required(true).exempt(|_| false));
    for app in [protect(routes, layer(&database, Mode::Attempt)), without_fallback] {
        let app = app.merge(public.clone()).layer(cors.clone());
        for request in
            [keyless("OPTIONS", "/orders"), keyless("PUT", "/orders"), keyed(Mode::Attempt, "PUT", "/orders")]
        {
            let response = send(&app, request).await;
            assert_eq!(response.status, StatusCode::METHOD_NOT_ALLOWED);
            assert!(response.headers.contains_key("vary"));
        }
    }
    assert_eq!(database.text(KEYS).await, "0");
}

#[derive(Clone, Default)]
struct Revoked(Arc<AtomicBool>);

/// A permission check.
struct Member;

impl FromRequestParts<()> for Member {
    type Rejection = StatusCode;

    async fn from_request_parts(request: &mut Parts, _: &()) -> Result<Self, StatusCode> {
        let Revoked(revoked) = request.extensions.get().unwrap();
        if revoked.load(Relaxed) { Err(StatusCode::FORBIDDEN) } else { Ok(Self) }
    }
}

#[derive(Debug, PartialEq)]
enum Retry {
    Forbidden,
    Replayed,
}

/// Revokes the user's membership after a request to `path`, and returns what the retry gets. A check outside the layer
/// must always reject that retry.
async fn retry_after_revocation(database: &Database, mode: Mode, path: &str) -> Retry {
    let routes = Router::new()
        .route("/middleware", post(order).route_layer(from_extractor::<Member>()))
        .route("/before-tx", post(async |_: Member, tx| order(tx).await))
        .route("/after-tx", post(async |tx, _: Member| order(tx).await))
        .route("/with-tx", post(order).route_layer(map_request(async |_: Tx, _: Member, request: Request| request)));
    let (app, revoked) = (protect(routes, layer(database, mode)), Revoked::default());
    let checked_outside = app.clone().route_layer(from_extractor::<Member>()).layer(Extension(revoked.clone()));
    let checked_inside = app.layer(Extension(revoked.clone()));
    let request = || keyed(mode, "POST", path);

    assert_eq!(send(&checked_outside, request()).await.status, StatusCode::OK);
    revoked.0.store(true, Relaxed);
    let retry = send(&checked_inside, request()).await;
    assert_eq!(send(&checked_outside, request()).await.status, StatusCode::FORBIDDEN);
    assert_eq!(database.take_orders().await, ["lamp"]);
    match retry.status {
        200 if retry.replayed => Retry::Replayed,
        403 if !retry.replayed => Retry::Forbidden,
        _ => panic!("{mode:?} {path}: {retry:?}"),
    }
}

#[tokio::test]
async fn check_before_tx_rejects_the_retry_of_a_revoked_user() {
    let database = Database::new(1).await;
    for path in ["/middleware", "/before-tx"] {
        assert_eq!(retry_after_revocation(&database, Mode::Transaction, path).await, Retry::Forbidden, "{path}");
    }
}

#[tokio::test]
async fn replay_skips_a_check_after_tx() {
    let database = Database::new(1).await;
    for path in ["/after-tx", "/with-tx"] {
        assert_eq!(retry_after_revocation(&database, Mode::Transaction, path).await, Retry::Replayed, "{path}");
    }
}

#[tokio::test]
async fn replay_in_attempt_mode_skips_every_check_inside_the_layer() {
    let database = Database::new(1).await;
    for path in ["/middleware", "/before-tx", "/after-tx", "/with-tx"] {
        assert_eq!(retry_after_revocation(&database, Mode::Attempt, path).await, Retry::Replayed, "{path}");
    }
}
