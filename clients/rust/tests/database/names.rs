//! Scopes, subscribers, keys and message IDs that may have been built from a missing value.

use std::time::Duration;

use pg_idempotency::axum::{IdempotencyLayer, Mode, Recovered, Tx, Verdict, recover_attempts};
use pg_idempotency::{Error, Key, Message, attempt, consume, once};

use crate::cases::{cases, text};
use crate::support::{Database, app, key, keyed, send};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Ran,
    Replayed,
    Rejected,
}
use Call::{Ran, Rejected, Replayed};

/// Makes the call twice. It returns true for a replay.
async fn twice(call: impl AsyncFn() -> Result<bool, Error>) -> [Call; 2] {
    [call().await, call().await].map(|result| match result {
        Ok(false) => Ran,
        Ok(true) => Replayed,
        Err(Error::Configuration(detail)) if detail.to_string().contains("is not missing") => Rejected,
        Err(error) => panic!("{error}"),
    })
}

/// Returns each shared name with the results of its two calls. `doubtful` is the second result for a doubtful name.
fn names(doubtful: Call) -> Vec<(String, [Call; 2])> {
    let expected = |verdict| match verdict {
        "missing" => [Rejected, Rejected],
        "doubtful" => [Ran, doubtful],
        _ => [Ran, Replayed],
    };
    cases("names").iter().map(|case| (text(&case["name"]).into(), expected(text(&case["verdict"])))).collect()
}

async fn check_keys(key: impl Fn(&str, &str) -> Key, request: Option<i32>, doubtful: Call) {
    let Database { pool, .. } = &Database::new(1).await;
    for ((name, mut expected), case) in names(doubtful).into_iter().zip(cases("names")) {
        if case["key"] == "unrepeatable" {
            expected = [Ran, Rejected];
        }
        let work = async || once(pool, key("once:v1", &name), &request, async |_| Ok::<_, Error>(())).await;
        assert_eq!(twice(async || Ok(work().await?.replayed)).await, expected, "once: {name}");
        let call = async || attempt(pool, key("call:v1", &name), &request, async |_| Ok(()), async |_, _| Ok(())).await;
        assert_eq!(twice(async || Ok(call().await?.replayed)).await, expected, "attempt: {name}");
    }
}

async fn check_messages(message: impl Fn(&str) -> Message, content: Option<i32>, doubtful: Call) {
    let Database { pool, .. } = &Database::new(1).await;
    for (name, expected) in names(doubtful) {
        let deliver = async || Ok(!consume(pool, message(&name), &content, async |_| Ok::<_, Error>(())).await?);
        assert_eq!(twice(deliver).await, expected, "{name}");
    }
}

#[tokio::test]
async fn doubtful_key_without_a_request_is_not_replayed() {
    check_keys(|operation, name| Key::new("ada", operation, name), None, Rejected).await;
}

#[tokio::test]
async fn doubtful_key_with_an_equal_request_is_replayed_unless_unrepeatable() {
    check_keys(|operation, name| Key::new("ada", operation, name), Some(1), Replayed).await;
}

#[tokio::test]
async fn doubtful_scope_is_not_replayed() {
    check_keys(|operation, name| Key::new(name, operation, "k"), Some(1), Rejected).await;
}

#[tokio::test]
async fn doubtful_id_without_content_is_not_skipped() {
    check_messages(|name| Message::new("mailer", name), None, Rejected).await;
}

#[tokio::test]
async fn doubtful_id_with_equal_content_is_skipped() {
    check_messages(|name| Message::new("mailer", name), Some(1), Replayed).await;
}

#[tokio::test]
async fn doubtful_subscriber_is_accepted() {
    check_messages(|name| Message::new(name, 1), None, Replayed).await;
}

#[tokio::test]
async fn route_does_not_replay_in_a_doubtful_scope() {
    let database = Database::new(1).await;
    for mode in [Mode::Transaction, Mode::Attempt] {
        let layer = IdempotencyLayer::new(database.pool.clone(), |it| it.headers["user"].to_str().unwrap().to_owned());
        let app = app(async |_: Tx| {}, layer.mode(mode));
        for (name, expected) in names(Rejected) {
            for call in expected {
                let response = send(&app, keyed(mode.as_str()).header("user", &name)).await;
                match call {
                    Rejected => assert_eq!(response.problem(), (500, "configuration".into()), "{mode:?} {name}"),
                    _ => assert_eq!((response.status, response.replayed), (200, call == Replayed), "{mode:?} {name}"),
                }
            }
        }
    }
}

#[tokio::test]
async fn route_rejects_only_a_missing_key() {
    let database = Database::new(1).await;
    let by_function = database.layer().operation("function:v1");
    let by_function = by_function.key_from(|it| Some(it.headers["idempotency-key"].to_str().ok()?.into()));
    for layer in [database.attempt_layer(), by_function] {
        let app = app(async |_: Tx| {}, layer);
        for case in cases("names") {
            let request = || keyed(text(&case["name"]));
            let first = send(&app, request()).await;
            if case["verdict"] == "missing" || case["header"] == "rejected" {
                assert_eq!(first.problem(), (400, "invalid_key".into()), "{case}");
            } else {
                assert!(send(&app, request()).await.replayed, "{case}");
            }
        }
    }
}

#[tokio::test]
async fn stored_name_can_be_recovered() {
    let database = Database::new(1).await;
    let fail = async |_| Err::<(), _>("timeout".into());
    attempt(&database.pool, key("k"), &(), fail, async |_, _| Ok(())).await.unwrap_err();
    let rename = "UPDATE idempotency.idempotency_record SET request_key = 'undefined'";
    sqlx::query(rename).execute(&database.observer).await.unwrap();

    let decide = async |_| Ok(Verdict::Recovered(Recovered::value(1)?));
    recover_attempts(&database.pool, "order:v1", decide, Duration::ZERO, Default::default()).await.unwrap();
    assert_eq!(database.settled("order:v1", "undefined").await, "completed");
}
