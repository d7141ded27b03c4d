use std::error::Error as _;
use std::time::Duration;

use pg_idempotency::axum::{Recovered, Verdict, recover_attempts};
use pg_idempotency::{Attempt, Completion, Error, Failure, Key, Outcome, attempt, once};
use serde_json::Value;
use serde_json::value::RawValue;
use sqlx::Executor;

use crate::cases::{cases, text};
use crate::support::{Database, Log, insert, key};

async fn charge(
    database: &Database,
    key: &Key,
    call: impl AsyncFnOnce(Attempt) -> Result<String, Failure>,
) -> Result<Outcome<String>, Error> {
    attempt(&database.pool, key.clone(), &500, call, async |tx, charge| Ok(insert(tx, charge).await.map(drop)?)).await
}

async fn succeed(attempt: Attempt) -> Result<String, Failure> {
    assert_eq!(attempt.request::<i32>()?, 500);
    Ok(format!("{} {}", attempt.number, attempt.provider_key))
}

async fn forbidden(_: Attempt) -> Result<String, Failure> {
    panic!("the provider was called")
}

#[tokio::test]
async fn response_and_refusal_are_replayed() {
    let database = Database::new(1).await;
    let first = charge(&database, &key("k"), succeed).await.unwrap();
    let retry = charge(&database, &key("k"), forbidden).await.unwrap();
    assert_eq!((first.replayed, retry.replayed, &retry.response), (false, true, &first.response));
    assert_eq!(database.take_orders().await, [first.response]);

    let decline = async |_| Ok(Completion::refused(String::from("declined")));
    attempt(&database.pool, key("r"), &500, decline, async |_, _| panic!("recorded")).await.unwrap();
    assert!(charge(&database, &key("r"), forbidden).await.unwrap().refused);
}

#[tokio::test]
async fn only_a_declared_failure_releases_the_attempt() {
    let database = Database::new(1).await;
    let error = charge(&database, &key("k"), async |_| Err(Failure::not_performed("429"))).await.unwrap_err();
    assert!(matches!(error, Error::NotPerformed(_)));
    let error = charge(&database, &key("k"), async |_| Err("timeout".into())).await.unwrap_err();
    assert_eq!((error.http_status(), error.source().unwrap().to_string()), (500, "timeout".into()));
    assert!(matches!(charge(&database, &key("k"), forbidden).await, Err(Error::OutcomeUnknown(_))));
}

#[tokio::test]
async fn repeatable_attempt_keeps_its_provider_key() {
    let database = Database::new(1).await;
    let (key, mut provider_key) = (Key::new("ada", "repeatable:v1", "k"), String::new());
    // PostgreSQL rejects the row that `record` inserts, which must not be reported as the client's fault.
    let rejected = charge(&database, &key, async |attempt| {
        provider_key = attempt.provider_key;
        Ok("\0".into())
    });
    assert!(matches!(rejected.await, Err(Error::ResponseNotStored(_))));
    assert_eq!(charge(&database, &key, succeed).await.unwrap().response, format!("2 {provider_key}"));
}

#[tokio::test]
async fn lease_is_renewed_until_it_is_lost() {
    let database = Database::new(2).await;
    let key = Key::new("ada", "repeatable:v1", "k").lease(Duration::from_secs(3));
    let record = "FROM idempotency.find_attempt('ada', 'repeatable:v1', 'k')";
    let stale = charge(&database, &key, async |attempt| {
        let first = database.text(&format!("SELECT lease_until {record}")).await;
        database.until(&format!("SELECT lease_until > '{first}' {record}"), "true").await;
        assert!(!attempt.lease_lost());
        let release = format!("idempotency.retry_attempt('ada', 'repeatable:v1', 'k', (SELECT token {record}))");
        database.text(&format!("SELECT state FROM {release}")).await;
        while !attempt.lease_lost() {
            database.observer.execute("SELECT pg_sleep(0.02)").await?;
        }
        Ok("late".into())
    });
    assert!(matches!(stale.await, Err(Error::StaleAttempt(_))));
    assert!(database.take_orders().await.is_empty());
}

/// A route renews its lease with the same code.
#[tokio::test]
async fn renewals_continue_after_one_has_failed() {
    let (database, (log, _guard)) = (Database::new(2).await, Log::capture());
    let fail_once = "CREATE SEQUENCE renewals;
        CREATE FUNCTION fail_once() RETURNS trigger LANGUAGE plpgsql AS
            $$ BEGIN IF nextval('public.renewals') = 1 THEN RAISE disk_full; END IF; RETURN NULL; END $$;
        CREATE TRIGGER fail_once AFTER UPDATE ON idempotency.idempotency_record FOR EACH ROW
            WHEN (NEW.lease_until > OLD.lease_until) EXECUTE FUNCTION fail_once()";
    database.observer.execute(fail_once).await.unwrap();
    let key = key("k").lease(Duration::from_millis(300));
    let outcome = charge(&database, &key, async |_| {
        database.until("SELECT last_value > 2 FROM renewals", "true").await;
        Ok("ch_1".into())
    });
    assert_eq!((outcome.await.unwrap().response.as_str(), log.count("could not renew the lease")), ("ch_1", 1));
}

#[tokio::test]
async fn attempt_inside_once_is_rejected() {
    let database = Database::new(1).await;
    let nested = once(&database.pool, key("outer"), &(), async |_| {
        charge(&database, &key("k"), forbidden).await.map(|outcome| outcome.response)
    });
    assert!(matches!(nested.await, Err(Error::InTransaction(_))));
}

/// A `RawValue` can hold a lone surrogate, which a `String` cannot.
#[tokio::test]
async fn unstorable_characters_of_a_response_are_replaced() {
    let Database { pool, .. } = &Database::new(1).await;
    for (index, case) in cases("provider_results").iter().enumerate() {
        let raw = RawValue::from_string(text(&case["json"]).into()).unwrap();
        for (name, completion) in [("response", Completion::new(raw.clone())), ("refusal", Completion::refused(raw))] {
            let key = key(format!("{name} {index}"));
            let outcome = attempt(pool, key, &(), async |_| Ok(completion), async |_, _| Ok(())).await.unwrap();
            assert_eq!(serde_json::from_str::<Value>(outcome.response.get()).unwrap(), case["stored"], "{name}");
        }
    }
}

#[tokio::test]
async fn unstorable_characters_of_a_recovered_response_are_replaced() {
    let database = Database::new(1).await;
    charge(&database, &key("k"), async |_| Err("timeout".into())).await.unwrap_err();
    let decide = async |_| Ok(Verdict::Recovered(Recovered::value(String::from("a\0b"))?));
    recover_attempts(&database.pool, "order:v1", decide, Duration::ZERO, Default::default()).await.unwrap();
    assert_eq!(charge(&database, &key("k"), forbidden).await.unwrap().response, "a\u{fffd}b");
}
