//! A route's layer (inner) that runs inside another layer (outer). At most one of them holds a request's key.
//!
//! Unless it exempts the request, the outer layer holds the key in two cases: in attempt mode, if it has claimed the
//! key; in transaction mode, if it is a `RouterLayer` that finds or requires a key. Otherwise the inner layer applies.
//!
//! When the outer layer holds the key, an option that the inner layer sets differently is honored or fails the request.

use std::time::Duration;

use axum::extract::{FromRequestParts, Request};
use axum::http::{StatusCode, request::Parts};
use axum::{Router, middleware, routing::post};
use pg_idempotency::Error;
use pg_idempotency::axum::{
    CaptureLayer, Commit, IdempotencyLayer, IsolationLevel, Mode, RouterLayer, Scope, Tx, UnusedTransaction,
};

use crate::support::{Database, Log, insert, keyed, send};

/// Each mode, paired with the other one.
const MODES: [(Mode, Mode); 2] = [(Mode::Transaction, Mode::Attempt), (Mode::Attempt, Mode::Transaction)];
/// The link in every error and warning about nested layers.
const CONFLICT: &str = "troubleshooting.md#two-adapters-conflict";

async fn order(mut tx: Tx) -> Result<String, Error> {
    Ok(insert(&mut tx, "lamp").await?.to_string())
}

fn route(inner: IdempotencyLayer) -> Router {
    Router::new().route("/", post(order).route_layer(inner))
}

/// Calling `exempt` turns a layer into the layer for a whole router, even if it exempts no request.
fn router_layer(layer: &IdempotencyLayer) -> RouterLayer {
    layer.clone().exempt(|_| false)
}

fn nested(outer: &IdempotencyLayer, inner: IdempotencyLayer) -> Router {
    route(inner).route_layer(router_layer(outer)).layer(CaptureLayer)
}

/// Sends a request twice: the first must write an order, so the key was free, and the second must be a replay.
async fn assert_protected_once(database: &Database, app: &Router, key: &str) {
    let (first, retry) = (send(app, keyed(key)).await, send(app, keyed(key)).await);
    assert_eq!((first.status, first.replayed, retry.replayed, retry.body), (200, false, true, first.body), "{key}");
    assert_eq!(database.take_orders().await, ["lamp"], "{key}");
}

#[tokio::test]
async fn essential_difference_fails_and_frees_the_key() {
    let database = Database::new(1).await;
    for (mode, other) in MODES {
        let outer = database.layer().mode(mode).fingerprint_secret("outer hunter2").unwrap();
        for (name, inner) in [
            ("mode", outer.clone().mode(other)),
            ("operation", outer.clone().operation("charge:v1")),
            ("store_body", outer.clone().store_body(false)),
            ("fingerprint_secret", outer.clone().fingerprint_secret("inner hunter2").unwrap()),
            ("required", outer.clone().required(true).key_header("X-Key")),
            ("rollback_client_errors", outer.clone().rollback_client_errors(false)),
        ] {
            let (key, (log, _guard)) = (format!("{mode:?} {name}"), Log::capture());
            let response = send(&nested(&outer, inner), keyed(&key)).await;
            assert_eq!(response.problem(), (500, "configuration".into()), "{key}");
            assert_eq!(log.count(&format!("can set {name}")), 1, "{key}");
            assert_eq!(log.count(CONFLICT), 1, "{key}");
            assert_eq!(log.count("hunter2"), 0, "{key}: neither secret may be logged");
            assert_protected_once(&database, &nested(&outer, outer.clone()), &key).await;
        }
    }
}

/// Returns a layer for each option that an inner layer need not repeat, with that option changed.
fn with_each_option(database: &Database, plain: &IdempotencyLayer) -> [(&'static str, IdempotencyLayer); 8] {
    let minute = Duration::from_secs(60);
    [
        ("wait_timeout", plain.clone().wait_timeout(None)),
        ("durable_replays", plain.clone().durable_replays(true)),
        ("max_request_bytes", plain.clone().max_request_bytes(1000)),
        ("max_response_bytes", plain.clone().max_response_bytes(1000)),
        ("response_timeout", plain.clone().response_timeout(2 * minute)),
        ("unused_transaction", plain.clone().unused_transaction(UnusedTransaction::Error)),
        ("lease", plain.clone().lease(minute)),
        ("attempt_pool", plain.clone().attempt_pool(database.observer.clone())),
    ]
}

#[tokio::test]
async fn option_that_the_inner_layer_sets_differently_fails() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let outer = database.layer().mode(mode);
        for (name, inner) in with_each_option(&database, &outer).into_iter().chain([
            ("key_header", outer.clone().key_header("X-Key")),
            ("key_from", outer.clone().key_from(|_| None)),
            ("schema", outer.clone().schema("missing")),
            ("attempt_timeout", outer.clone().attempt_timeout(Duration::from_secs(1))),
        ]) {
            let (key, (log, _guard)) = (format!("{mode:?} {name}"), Log::capture());
            let response = send(&nested(&outer, inner), keyed(&key)).await;
            assert_eq!((response.status, log.count(&format!("can set {name};"))), (500, 1), "{key}");
            assert_protected_once(&database, &nested(&outer, outer.clone()), &key).await;
        }
    }
}

#[tokio::test]
async fn inner_layer_cannot_restore_a_default() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    let outer = database.layer().durable_replays(true);
    let response = send(&nested(&outer, outer.clone().durable_replays(false)), keyed("k")).await;
    assert_eq!((response.status, log.count("can set durable_replays;")), (500, 1));
}

#[tokio::test]
async fn option_that_the_inner_layer_omits_is_logged_once() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let inner = database.layer().mode(mode);
        let with_function = ("is_failure", inner.clone().is_failure(|_| false));
        for (name, outer) in with_each_option(&database, &inner).into_iter().chain([with_function]) {
            let (app, (log, _guard)) = (nested(&outer, inner.clone()), Log::capture());
            assert_protected_once(&database, &app, &format!("{mode:?} {name}")).await;
            assert_protected_once(&database, &app, &format!("{mode:?} {name} again")).await;
            assert_eq!([log.count(&format!("can set {name};")), log.count(CONFLICT)], [1, 1], "{mode:?} {name}");
        }
    }
}

#[tokio::test]
async fn is_failure_of_either_layer_is_honored() {
    let database = Database::new(1).await;
    for ((mode, _), (retry_status, orders)) in MODES.into_iter().zip([(200, 0), (409, 1)]) {
        for is_inner in [true, false] {
            let outer = database.layer().mode(mode).is_failure(move |_| !is_inner);
            let (app, key) =
                (nested(&outer, outer.clone().is_failure(move |_| is_inner)), format!("{mode:?} {is_inner}"));
            assert_eq!(send(&app, keyed(&key)).await.status, 200, "{key}");
            let retry = send(&app, keyed(&key)).await;
            assert!(!retry.replayed, "{key}");
            assert_eq!(retry.status, retry_status, "{key}");
            assert_eq!(database.take_orders().await.len(), orders, "{key}");
        }
    }
}

#[tokio::test]
async fn each_on_outcome_is_called_once() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let (plain, (log, _guard)) = (database.layer().mode(mode), Log::capture());
        let reporting =
            |name: &'static str| plain.clone().on_outcome(move |it| tracing::info!("{name} {:?}", it.outcome));
        let shared = reporting("shared");
        send(&nested(&plain, reporting("alone")), keyed(format!("{mode:?} alone"))).await;
        send(&nested(&reporting("outer"), reporting("inner")), keyed(format!("{mode:?} both"))).await;
        send(&nested(&shared, shared.clone()), keyed(format!("{mode:?} shared"))).await;
        for name in ["alone", "outer", "inner", "shared"] {
            assert_eq!(log.count(&format!("{name} Executed")), 1, "{mode:?} {name}");
        }
    }
}

#[tokio::test]
async fn inner_rollback_client_errors_overrides_commit() {
    let database = Database::new(1).await;
    let refuse = async |tx| order(tx).await.map(|_| (StatusCode::FORBIDDEN, Commit, ()));
    for (mode, _) in MODES {
        let outer = database.layer().mode(mode);
        let routes = Router::new().route("/", post(refuse).route_layer(outer.clone().rollback_client_errors(true)));
        let app = routes.route_layer(router_layer(&outer)).layer(CaptureLayer);
        assert_eq!(send(&app, keyed(mode.as_str())).await.status, 403);
        assert!(database.take_orders().await.is_empty(), "{mode:?}");
    }
}

#[tokio::test]
async fn key_functions_are_compared_by_their_results() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let (plain, (log, _guard)) = (database.layer().mode(mode), Log::capture());
        let with_key = |key: &'static str| plain.clone().key_from(move |_| Some(format!("{mode:?} {key}")));
        let response = send(&nested(&with_key("a"), with_key("b")), Request::post("/")).await;
        assert_eq!((response.status, log.count("has another key")), (500, 1), "{mode:?}");
        assert_protected_once(&database, &nested(&with_key("a"), with_key("a")), "unused").await;
    }
}

/// These differences are not conflicts: another function with the same scope; the case of the header's name; and
/// `required` on the outer layer only.
#[tokio::test]
async fn compatible_options_cause_no_warning() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    for (mode, _) in MODES {
        let outer = database.layer().mode(mode).required(true).fingerprint_secret("secret").unwrap();
        let inner = IdempotencyLayer::new(database.pool.clone(), |_| "ada");
        let inner = inner.mode(mode).key_header("idempotency-key");
        let app = nested(&outer, inner.fingerprint_secret("secret").unwrap());
        assert_protected_once(&database, &app, mode.as_str()).await;
        assert_eq!(send(&app, Request::post("/")).await.status, 400);
    }
    assert_eq!(log.count("WARN"), 0);
}

#[tokio::test]
async fn inner_layer_can_require_only_the_outer_key() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let by_header = database.layer().mode(mode);
        let by_function =
            by_header.clone().key_from(|request| Some(request.headers.get("Idempotency-Key")?.to_str().ok()?.into()));
        for (source, outer) in [("header", by_header), ("function", by_function)] {
            let (log, _guard) = Log::capture();
            let app = nested(&outer, outer.clone().required(true));
            assert_protected_once(&database, &app, &format!("{mode:?} {source}")).await;
            assert_eq!((send(&app, Request::post("/")).await.status, log.count("WARN")), (400, 0));
            // The outer layer's key cannot satisfy an inner layer that requires a key from another source.
            let app = nested(&outer, outer.clone().required(true).key_from(|_| Some("own".into())));
            let response = send(&app, keyed(format!("{mode:?} {source} own"))).await;
            assert_eq!((response.status, log.count("can set required")), (500, 1));
        }
    }
}

#[tokio::test]
async fn outer_layer_cannot_ignore_a_required_key() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let outer = IdempotencyLayer::new(database.pool.clone(), |_| Scope::UNPROTECTED).mode(mode);
        let response = send(&nested(&outer, outer.clone().required(true)), keyed("k")).await;
        assert_eq!((response.status, database.take_orders().await.len()), (500, 0), "{mode:?}");
    }
}

#[tokio::test]
async fn inner_layer_works_alone_if_the_outer_one_finds_no_key() {
    let database = Database::new(1).await;
    for (mode, other) in MODES {
        for inner_mode in [mode, other] {
            let (outer, (log, _guard)) = (database.layer().mode(mode).key_header("X-Key"), Log::capture());
            let app = nested(&outer, database.layer().mode(inner_mode).required(true));
            assert_protected_once(&database, &app, &format!("{mode:?} {inner_mode:?}")).await;
            assert_eq!(send(&app, Request::post("/")).await.status, 400);
            assert_eq!(log.count(CONFLICT), 1);
        }
    }
}

/// The outer layer here is an `IdempotencyLayer`, not a `RouterLayer`.
#[tokio::test]
async fn plain_outer_layer_holds_the_key_only_in_attempt_mode() {
    let database = Database::new(1).await;
    for (inner_mode, _) in MODES {
        let (inner, (log, _guard)) = (database.layer().mode(inner_mode).operation("inner:v1"), Log::capture());
        let within =
            |outer_mode| route(inner.clone()).route_layer(database.layer().mode(outer_mode)).layer(CaptureLayer);
        // The inner layer holds the key, so the record has its operation.
        assert_protected_once(&database, &within(Mode::Transaction), inner_mode.as_str()).await;
        let stored = format!(
            "SELECT operation FROM idempotency.idempotency_record WHERE request_key = '{}'",
            inner_mode.as_str()
        );
        assert_eq!((database.text(&stored).await.as_str(), log.count(CONFLICT)), ("inner:v1", 1));
        // The outer layer holds the key, so the different operation is an error.
        assert_eq!(send(&within(Mode::Attempt), keyed("k")).await.problem(), (500, "configuration".into()));
    }
}

#[tokio::test]
async fn another_pool_fails_and_frees_the_key() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let (outer, (log, _guard)) = (database.layer().mode(mode), Log::capture());
        let inner = IdempotencyLayer::new(database.observer.clone(), |_| "ada").mode(mode);
        let response = send(&nested(&outer, inner), keyed(mode.as_str())).await;
        assert_eq!((response.status, log.count("can set pool;")), (500, 1), "{mode:?}");
        assert_protected_once(&database, &nested(&outer, outer.clone()), mode.as_str()).await;
    }
}

#[tokio::test]
async fn transaction_option_conflicts_only_if_the_inner_layer_sets_it() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let plain = database.layer().mode(mode);
        let strict = plain.clone().scope_setting("app.user").isolation_level(IsolationLevel::RepeatableRead);
        for (name, inner) in [
            ("scope_setting", strict.clone().scope_setting("app.tenant")),
            ("isolation_level", strict.clone().isolation_level(IsolationLevel::Serializable)),
        ] {
            let (key, (log, _guard)) = (format!("{mode:?} {name}"), Log::capture());
            assert_eq!(send(&nested(&strict, inner.clone()), keyed(&key)).await.status, 500, "{key}");
            assert_eq!(log.count(&format!("can set {name};")), 1, "{key}");
            assert_eq!(send(&nested(&plain, inner), keyed(&key)).await.status, 500, "{key}");
            assert_protected_once(&database, &nested(&strict, strict.clone()), &key).await;
        }
        let (log, _guard) = Log::capture();
        assert_protected_once(&database, &nested(&strict, plain), mode.as_str()).await;
        assert_eq!(log.count("can set scope_setting, isolation_level;"), 1, "{mode:?}");
    }
}

#[tokio::test]
async fn inner_exemption_fails_if_the_outer_layer_holds_the_key() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let (layer, (log, _guard)) = (database.layer().mode(mode), Log::capture());
        let routes = Router::new().route("/", post(order)).route_layer(layer.clone().exempt(|_| true));
        let app = routes.route_layer(router_layer(&layer)).layer(CaptureLayer);
        let response = send(&app, keyed(mode.as_str())).await;
        assert_eq!((response.status, log.count("that the route exempts;")), (500, 1), "{mode:?}");
        assert_protected_once(&database, &nested(&layer, layer.clone()), mode.as_str()).await;
    }
}

#[tokio::test]
async fn inner_exemption_applies_if_the_outer_layer_holds_no_key() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    let show_pool_and_scope = async |mut tx: Tx| -> String {
        let query = "SELECT concat(current_setting('application_name'), ' ', current_setting('app.tenant', true))";
        sqlx::query_scalar(query).fetch_one(&mut *tx).await.unwrap()
    };
    for (mode, _) in MODES {
        let inner = database.layer().mode(mode).scope_setting("app.tenant").exempt(|_| true);
        let routes = Router::new().route("/", post(show_pool_and_scope)).route_layer(inner);
        let outer = IdempotencyLayer::new(database.observer.clone(), |_| "bob").mode(mode);
        for (case, app, request) in [
            ("no key", routes.clone().route_layer(router_layer(&outer)), Request::post("/")),
            ("both layers exempt", routes.clone().route_layer(outer.clone().exempt(|_| true)), keyed("k")),
            ("plain outer layer", routes.route_layer(outer.mode(Mode::Transaction)), keyed("k")),
        ] {
            // `Tx` comes from the inner layer, whose pool has the application_name "app" and whose scope is "ada".
            assert_eq!(send(&app, request).await.body, "app ada", "{mode:?}, {case}");
        }
    }
    let keys = database.text("SELECT count(*) FROM idempotency.idempotency_record").await;
    assert_eq!((keys.as_str(), log.count("WARN")), ("0", 0));
}

/// The outer layer's scope is `UNPROTECTED`, as for a guest, but the route's layer has a scope.
#[tokio::test]
async fn guest_route_is_protected_in_its_own_scope() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        let outer = IdempotencyLayer::new(database.pool.clone(), |_| Scope::UNPROTECTED).mode(mode);
        assert_protected_once(&database, &nested(&outer, database.layer().mode(mode)), mode.as_str()).await;
    }
}

#[tokio::test]
async fn another_scope_fails_and_frees_the_key() {
    let database = Database::new(1).await;
    for (mode, _) in MODES {
        for (name, scope) in [("narrower", Scope::from("ada:bob")), ("guest", Scope::UNPROTECTED)] {
            let (outer, key, (log, _guard)) = (database.layer().mode(mode), format!("{mode:?} {name}"), Log::capture());
            let inner = IdempotencyLayer::new(database.pool.clone(), move |_| scope.clone()).mode(mode);
            let response = send(&nested(&outer, inner), keyed(&key)).await;
            assert_eq!((response.status, log.count("has another scope")), (500, 1), "{key}");
            assert_protected_once(&database, &nested(&outer, outer.clone()), &key).await;
        }
    }
}

#[tokio::test]
async fn another_scope_fails_after_middleware_has_reserved_the_key() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    let inner = IdempotencyLayer::new(database.pool.clone(), |_| "ada:bob").mode(Mode::Transaction);
    let app = route(inner).route_layer(middleware::from_extractor::<Tx>()).route_layer(router_layer(&database.layer()));
    assert_eq!((send(&app, keyed("k")).await.status, log.count("has another scope")), (500, 1));
}

#[tokio::test]
async fn scopes_are_compared_after_the_extractors_that_precede_tx() {
    #[derive(Clone)]
    struct User(&'static str);

    impl<S: Sync> FromRequestParts<S> for User {
        type Rejection = ();

        async fn from_request_parts(request: &mut Parts, _: &S) -> Result<Self, ()> {
            Ok(request.extensions.get_or_insert(Self("ada")).clone())
        }
    }

    let database = Database::new(1).await;
    let inner = IdempotencyLayer::new(database.pool.clone(), |request| request.extensions.get().map(|User(id)| *id));
    let route = post(async |_: User, tx: Tx| order(tx).await).route_layer(inner.mode(Mode::Transaction));
    let app = Router::new().route("/", route).route_layer(router_layer(&database.layer()));
    assert_protected_once(&database, &app, "k").await;
}
