//! The values of options.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use axum::BoxError;
use pg_idempotency::axum::{
    IdempotencyLayer, Mode, RecoveryOptions, Resolution, Tx, Verdict, recover_attempts, resolve_attempt,
};
use pg_idempotency::{Error, Key, Message, attempt, configure_operation, consume, once};

use crate::support::{Database, Log, app, insert, key, keyed, send};

const ENTRY: &str = "troubleshooting.md#an-option-is-rejected";
const DAY: Duration = Duration::from_secs(24 * 3600);

fn assert_names(message: &str, option: &str) {
    assert!(message.starts_with(option) && message.contains(ENTRY), "{option}: {message}");
}

fn assert_panics(option: &str, set: impl FnOnce() -> IdempotencyLayer) {
    let Err(panic) = catch_unwind(AssertUnwindSafe(set)) else { panic!("{option} was accepted") };
    assert_names(panic.downcast_ref::<String>().unwrap(), option);
}

fn layer() -> IdempotencyLayer {
    IdempotencyLayer::new(sqlx::PgPool::connect_lazy_with(Default::default()), |_| "ada").mode(Mode::Transaction)
}

#[tokio::test]
async fn layer_rejects_an_invalid_value_when_it_is_set() {
    type Setter = fn(IdempotencyLayer, String) -> IdempotencyLayer;
    let long = format!("{}:v1", "a".repeat(253));
    let names: [(&str, Setter, &[&str]); 4] = [
        ("key_header", IdempotencyLayer::key_header, &["HTTP_IDEMPOTENCY_KEY", "http_x_key", "no name", "Key:", ""]),
        (
            "operation",
            IdempotencyLayer::operation,
            &["orders", "Orders:v1", "-a:v1", "a:v", "a:v1x", "\0:v1", "", &long],
        ),
        ("schema", IdempotencyLayer::schema, &["a\0", ""]),
        ("scope_setting", IdempotencyLayer::scope_setting, &["tenant", "app.", "app.tenant-id", "app.1", "a.b\0", ""]),
    ];
    for (option, set, values) in names {
        for &value in values {
            assert_panics(option, || set(layer(), value.into()));
        }
    }
    for lease in [Duration::ZERO, Duration::from_micros(999), DAY * 31, Duration::MAX] {
        assert_panics("lease", || layer().mode(Mode::Attempt).lease(lease));
        assert_panics("lease", || layer().lease(lease));
    }
    assert_names(&layer().fingerprint_secret("").unwrap_err().to_string(), "fingerprint_secret");
}

#[tokio::test]
async fn layer_rejects_a_limit_of_zero() {
    type Setter = fn(IdempotencyLayer) -> IdempotencyLayer;
    let values: [(&str, Setter); 4] = [
        ("max_request_bytes", |it| it.max_request_bytes(0)),
        ("max_response_bytes", |it| it.max_response_bytes(0)),
        ("response_timeout", |it| it.response_timeout(Duration::ZERO)),
        ("attempt_timeout", |it| it.attempt_timeout(Duration::ZERO)),
    ];
    for (option, set) in values {
        assert_panics(option, || set(layer()));
    }
}

#[tokio::test]
async fn scope_setting_can_be_a_built_in_setting() {
    for name in ["role", "search_path", "application_name"] {
        drop(layer().scope_setting(name));
    }
}

#[tokio::test]
async fn extreme_valid_values_work() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    for mode in [Mode::Transaction, Mode::Attempt] {
        let layer = database.layer().mode(mode).operation(format!("0_.-{}:v10", "a".repeat(247)));
        let layer = layer.key_header("X_Key.1").scope_setting("_app.é.tenant$1").lease(DAY * 30);
        let layer = layer.wait_timeout(Some(Duration::MAX)).response_timeout(Duration::MAX);
        let layer = layer.attempt_timeout(Duration::MAX).max_request_bytes(usize::MAX).max_response_bytes(usize::MAX);
        let app = app(async |mut tx: Tx| insert(&mut tx, "lamp").await.map(drop), layer);
        for replayed in [false, true] {
            let response = send(&app, keyed("ignored").header("x_key.1", mode.as_str())).await;
            assert_eq!((response.status, response.replayed), (200, replayed), "{mode:?}");
        }
        let too_long = send(&app, keyed("ignored").header("x_key.1", "k".repeat(256))).await;
        assert_eq!(too_long.problem(), (400, "invalid_argument".into()));
    }
    let patient = key("k").wait_timeout(Duration::MAX);
    assert!(!once(&database.pool, patient, &(), async |_| Ok::<_, Error>(())).await.unwrap().replayed);
    assert_eq!(log.count(ENTRY), 0);
}

#[tokio::test]
async fn core_functions_reject_an_invalid_value_before_any_work() {
    let Database { pool, .. } = &Database::new(1).await;
    let work = async |_: &mut sqlx::PgConnection| -> Result<(), Error> { panic!("the work ran") };
    let call = async |key: Key| {
        attempt(pool, key, &(), async |_| -> Result<(), _> { panic!("called") }, async |_, _| Ok(())).await.map(drop)
    };
    let recover = async |operation, options| {
        let decide = async |_| Ok::<_, BoxError>(Verdict::NotYet);
        recover_attempts(pool, operation, decide, Duration::ZERO, options).await.map(drop)
    };
    let options = RecoveryOptions::default;
    for (option, result) in [
        ("schema", once(pool, key("k").schema(""), &(), work).await.map(drop)),
        ("schema", consume(pool, Message::new("mailer", "m").schema("a\0"), &(), work).await.map(drop)),
        ("schema", call(key("k").schema("")).await),
        ("schema", resolve_attempt(pool, key("k").schema(""), Resolution::RunAgain, "note").await),
        ("schema", configure_operation(pool, "", "app:v1", &serde_json::json!({})).await),
        ("schema", recover("charge:v1", options().schema("")).await),
        ("lease", call(key("k").lease(Duration::ZERO)).await),
        ("lease", call(key("k").lease(Duration::MAX)).await),
        ("operation", recover("charge", options()).await),
        ("attempt_timeout", recover("charge:v1", options().attempt_timeout(Duration::ZERO)).await),
    ] {
        let Err(Error::Configuration(detail)) = result else { panic!("{option}: {result:?}") };
        assert_names(&detail.to_string(), option);
    }
}
