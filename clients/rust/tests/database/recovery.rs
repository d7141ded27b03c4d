//! `recover_attempts`.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::http::StatusCode;
use axum::{BoxError, Router};
use pg_idempotency::axum::{Recovered, RecoveryOptions, UnsettledAttempt, Verdict, recover_attempts};
use pg_idempotency::{Completion, Error, Key, attempt, once};
use serde_json::{Value, json};
use sqlx::{AssertSqlSafe, Executor, PgPool};
use tokio::sync::Barrier;

use crate::support::{Database, Gate, Log, insert, key};
use crate::unsettled::{planned, run};

const OPERATION: &str = "repeatable:v1";
const HOUR: Duration = Duration::from_secs(3600);

async fn recover<F: Future<Output = Result<Verdict, BoxError>>>(
    pool: &PgPool,
    decide: impl FnMut(UnsettledAttempt) -> F,
) -> Result<Value, Error> {
    // Lets the shortest valid attempt_timeout pass.
    let timeout = Duration::from_millis(1);
    tokio::time::sleep(timeout).await;
    recover_after(pool, decide, Duration::ZERO, timeout).await
}

/// Returns the counts that are not zero.
async fn recover_after<F: Future<Output = Result<Verdict, BoxError>>>(
    pool: &PgPool,
    decide: impl FnMut(UnsettledAttempt) -> F,
    older_than: Duration,
    attempt_timeout: Duration,
) -> Result<Value, Error> {
    let options = RecoveryOptions::default().attempt_timeout(attempt_timeout);
    let mut counts = json!(recover_attempts(pool, OPERATION, decide, older_than, options).await?);
    counts.as_object_mut().unwrap().retain(|_, count| count != 0);
    Ok(counts)
}

/// Its `record` inserts an order, and then runs `statement`.
fn charged(attempt: UnsettledAttempt, statement: &'static str) -> Verdict {
    Verdict::Recovered(Recovered::new((StatusCode::CREATED, "recovered")).record(move |tx| {
        Box::pin(async move {
            insert(tx, &attempt.key).await?;
            assert_ne!(statement, "panic", "expected");
            let _ = tx.execute(statement).await;
            if statement == "SELECT 'error'" { Err("record\nfailed".into()) } else { Ok(()) }
        })
    }))
}

async fn forbidden(_: UnsettledAttempt) -> Result<Verdict, BoxError> {
    Err("decide was called".into())
}

async fn age(database: &Database, interval: &str) {
    let update = format!(
        "SET LOCAL session_replication_role = replica;
         UPDATE idempotency.idempotency_attempt_history SET happened_at = happened_at - interval '{interval}'"
    );
    database.observer.execute(AssertSqlSafe(update)).await.unwrap();
}

async fn failed_requests(database: &Database, keys: &[&str]) -> Router {
    let app = planned(database.attempt_layer().operation(OPERATION));
    for key in keys {
        assert_eq!(run(&app, key, "500").await.status, 500);
    }
    app
}

#[tokio::test]
async fn failing_and_undecided_keys_starve_no_other() {
    let (database, (log, _guard)) = (Database::new(1).await, Log::capture());
    let failing =
        ["COMMIT", "ROLLBACK", "SELECT 'error'", "SELECT 1 / 0", "panic", "decide", "decide panics", "status"];
    let app = failed_requests(&database, &[&failing[..], &["z charged", "z not charged"]].concat()).await;
    // Many undecided keys precede the last two.
    let begin = format!(
        "SELECT idempotency.begin_attempt('ada', '{OPERATION}', 'u' || n, '0', '1 ms') FROM generate_series(1, 150) n; \
         SELECT idempotency.begin_attempt('ada', '{OPERATION}', 'running', '0', '1 hour')"
    );
    database.observer.execute(AssertSqlSafe(begin)).await.unwrap();
    database.settled(OPERATION, "u150").await;

    assert_eq!(recover_after(&database.pool, forbidden, HOUR, HOUR).await.unwrap(), json!({"too_recent": 160}));

    let seen = Mutex::new(Vec::new());
    let counts = recover(&database.pool, async |attempt| {
        // The pool has one connection, so none is held now.
        database.assert_no_open_transaction().await;
        seen.lock().unwrap().push(attempt.clone());
        Ok(match &*attempt.key {
            "decide" => return Err("the provider\nis down".into()),
            "decide panics" => panic!("expected"),
            "status" => Verdict::Recovered(Recovered::new(StatusCode::CONTINUE)),
            "z charged" => charged(attempt, "SELECT"),
            "z not charged" => Verdict::RunAgain,
            key => failing.iter().find(|it| **it == key).map_or(Verdict::NotYet, |it| charged(attempt.clone(), it)),
        })
    });
    assert_eq!(counts.await.unwrap(), json!({"failed": 8, "not_yet": 150, "recovered": 1, "run_again": 1}));
    assert_eq!(database.take_orders().await, ["z charged"]);
    assert_eq!(log.count("could not reconcile"), 8);
    assert_eq!(log.count(r#"scope="ada" key="decide" error="the provider\nis down""#), 1);

    let last = seen.lock().unwrap().pop().unwrap();
    let record = format!("FROM idempotency.find_attempt('ada', '{OPERATION}', 'z not charged')");
    assert_eq!(last.provider_key, database.text(&format!("SELECT provider_key {record}")).await);
    assert_eq!((&*last.scope, last.method.as_deref(), last.path.as_deref()), ("ada", Some("POST"), Some("/")));
    assert!(last.created_at <= last.last_run_at && last.created_at.elapsed().unwrap() < Duration::from_secs(86400));

    let replay = run(&app, "z charged", "500").await;
    assert_eq!((replay.status, replay.replayed, &replay.body[..]), (201, true, &b"recovered"[..]));
    assert_eq!(run(&app, "z not charged", "409").await.body, "false");
    let again = recover(&database.pool, async |_| Ok(Verdict::NotYet)).await.unwrap();
    assert_eq!(again, json!({"not_yet": 158}));
}

#[tokio::test]
async fn only_run_again_waits_for_attempt_timeout() {
    let database = Database::new(1).await;
    let app = failed_requests(&database, &["paid", "unpaid"]).await;
    age(&database, "2 hours").await;
    run(&app, "new", "500").await;
    let decide = async |attempt: UnsettledAttempt| {
        Ok(if attempt.key == "paid" { charged(attempt, "SELECT") } else { Verdict::RunAgain })
    };
    let job = async || recover_after(&database.pool, decide, HOUR, 3 * HOUR).await.unwrap();
    assert_eq!(job().await, json!({"recovered": 1, "not_yet": 1, "too_recent": 1}));
    age(&database, "2 hours").await;
    assert_eq!(job().await, json!({"run_again": 1, "not_yet": 1}));
}

#[tokio::test]
async fn key_that_a_retry_has_taken_since_the_listing_is_not_decided() {
    let database = Database::new(1).await;
    let app = failed_requests(&database, &["a", "finished"]).await;
    let begin = |lease| format!("idempotency.begin_attempt('ada', '{OPERATION}', 'running', '0', '{lease}')");
    database.text(&begin("1 us")).await;
    let counts = recover(&database.pool, async |attempt| {
        assert_eq!(attempt.key, "a");
        run(&app, "finished", "201").await;
        database.text(&begin("1 hour")).await;
        Ok(Verdict::NotYet)
    });
    assert_eq!(counts.await.unwrap(), json!({"not_yet": 1, "raced": 2}));
}

#[tokio::test]
async fn backlog_is_listed_in_pages_of_10_000_keys() {
    let database = Database::new(1).await;
    // Creating that many attempts is slow, so a function in another schema lists keys that are too recent.
    let create = "CREATE SCHEMA backlog; CREATE SEQUENCE backlog.pages;
        CREATE FUNCTION backlog.find_recoverable_attempts(text, interval, int, text, text)
        RETURNS TABLE (scope text, request_key text, provider_key text, request jsonb, created_at timestamptz,
                       last_run_at timestamptz, expected_token uuid, needs_decision bool, is_freed bool)
        BEGIN ATOMIC
            SELECT nextval('backlog.pages');
            SELECT 's', n::text, '', '0'::jsonb, now(), now(), NULL::uuid, true, false
              FROM generate_series(COALESCE($5::int, 0) + 1, 10250) AS n LIMIT $3;
        END";
    database.pool.execute(create).await.unwrap();
    let options = RecoveryOptions::default().schema("backlog");
    let counts = recover_attempts(&database.pool, OPERATION, forbidden, HOUR, options).await.unwrap();
    assert_eq!(
        (json!(counts)["too_recent"].as_u64(), &*database.text("nextval('backlog.pages')").await),
        (Some(10_250), "3")
    );
}

#[tokio::test]
async fn two_workers_and_a_retry_write_each_row_once() {
    let database = Database::new(2).await;
    let app = failed_requests(&database, &["both", "retry fails", "retry succeeds", "unpaid"]).await;
    // Both workers have listed and decided each key, and any retry has ended, before either stores a verdict.
    let barrier = Arc::new(Barrier::new(2));
    let worker = || {
        let (pool, app, barrier) = (database.pool.clone(), app.clone(), Arc::clone(&barrier));
        tokio::spawn(async move {
            let decide = async |attempt: UnsettledAttempt| {
                if barrier.wait().await.is_leader() && attempt.key.starts_with("retry") {
                    run(&app, &attempt.key, if attempt.key == "retry fails" { "500" } else { "202" }).await;
                }
                barrier.wait().await;
                Ok(if attempt.key == "unpaid" { Verdict::RunAgain } else { charged(attempt, "SELECT") })
            };
            recover(&pool, decide).await.unwrap()
        })
    };
    let (first, second) = tokio::try_join!(worker(), worker()).unwrap();
    let total = |name| first[name].as_u64().unwrap_or(0) + second[name].as_u64().unwrap_or(0);
    assert_eq!(["recovered", "run_again", "raced"].map(total), [1, 1, 6], "{first} {second}");
    assert_eq!(database.take_orders().await, ["both"]);
    assert_eq!(run(&app, "retry succeeds", "500").await.status, 202);
    assert_eq!(database.settled(OPERATION, "retry fails").await, "released");
}

#[tokio::test]
async fn worker_that_hangs_in_record_blocks_only_its_key() {
    let (database, gate) = (Database::new(2).await, Gate::new());
    let _ = failed_requests(&database, &["a", "b"]).await;
    let hanging = recover(&database.pool, async |_| {
        let gate = gate.clone();
        Ok(Verdict::Recovered(Recovered::new(()).record(|tx| {
            Box::pin(async move {
                assert_eq!(sqlx::query_scalar::<_, String>("SHOW lock_timeout").fetch_one(tx).await?, "0");
                gate.pass().await;
                Ok(())
            })
        })))
    });
    let (first, ()) = tokio::join!(hanging, async {
        gate.reached().await;
        let second = recover(&database.pool, async |attempt| Ok(charged(attempt, "SELECT")));
        let counts = tokio::time::timeout(Duration::from_secs(120), second).await.unwrap();
        assert_eq!(counts.unwrap(), json!({"raced": 1, "recovered": 1}));
        gate.open();
    });
    assert_eq!(first.unwrap(), json!({"raced": 1, "recovered": 1}));
}

#[tokio::test]
async fn function_attempt_replays_a_recovered_value() {
    let database = Database::new(1).await;
    let pay = async |name| {
        let call = async |_| Err::<String, _>("timeout".into());
        attempt(&database.pool, Key::new("ada", OPERATION, name), &(), call, async |_, _| Ok(())).await
    };
    assert!(pay("charged").await.is_err() && pay("declined").await.is_err());
    let as_route = recover(&database.pool, async |unsettled| Ok(charged(unsettled, "SELECT"))).await;
    assert_eq!((as_route.unwrap(), database.take_orders().await), (json!({"failed": 2}), vec![]));
    let counts = recover(&database.pool, async |unsettled| {
        Ok(Verdict::Recovered(match &*unsettled.key {
            "charged" => Recovered::value(unsettled.key)?,
            _ => Recovered::value(Completion::refused(unsettled.key))?,
        }))
    });
    assert_eq!(counts.await.unwrap(), json!({"recovered": 2}));
    for (name, refused, status) in [("charged", false, 200), ("declined", true, 422)] {
        let outcome = pay(name).await.unwrap();
        assert_eq!((&*outcome.response, outcome.refused, outcome.http_status), (name, refused, status));
    }
}

#[tokio::test]
async fn route_is_recovered_although_its_request_is_not_stored() {
    if std::env::var("EDITION").as_deref() != Ok("extension") {
        return;
    }
    let database = Database::new(1).await;
    for (key, setting) in [
        ("digest", r#"{"keep_request": "digest"}"#),
        ("redacted", r#"{"keep_request": "redacted", "redacted_request_paths": ["/method", "/path"]}"#),
    ] {
        database.text(&format!("idempotency.configure_operation('{OPERATION}', '{setting}')")).await;
        let _ = failed_requests(&database, &[key]).await;
        let counts = recover(&database.pool, async |attempt| Ok(charged(attempt, "SELECT"))).await;
        assert_eq!(counts.unwrap(), json!({"recovered": 1}), "{key}");
    }
}

#[tokio::test]
async fn freed_keys_end_after_the_retention() {
    let database = Database::new(1).await;
    let app = failed_requests(&database, &["unsettled"]).await;
    for key in ["freed", "unsettled"] {
        run(&app, key, "503 not_performed").await;
    }
    let asked = Mutex::new(Vec::new());
    let decide = async |attempt: UnsettledAttempt| {
        asked.lock().unwrap().push(attempt.key);
        Ok(Verdict::RunAgain)
    };
    assert_eq!(recover(&database.pool, decide).await.unwrap(), json!({"run_again": 1}));
    assert_eq!(recover(&database.pool, decide).await.unwrap(), json!({}));

    age(&database, "2 days").await;
    database.text(&format!(r#"idempotency.configure_operation('{OPERATION}', '{{"retention": "1 day"}}')"#)).await;
    let early = recover_after(&database.pool, decide, HOUR, 100 * HOUR).await;
    assert_eq!(early.unwrap(), json!({"abandoned": 1, "not_yet": 1}));
    assert_eq!(recover(&database.pool, decide).await.unwrap(), json!({"abandoned": 1}));
    assert_eq!(*asked.lock().unwrap(), ["unsettled"; 3]);
    assert_eq!(run(&app, "freed", "201").await.problem(), (410, "abandoned".into()));
}

#[tokio::test]
async fn wrong_setups_are_errors() {
    let database = Database::new(1).await;
    let nested = once(&database.pool, key("k"), &(), async |_| recover(&database.observer, forbidden).await);
    assert!(matches!(nested.await, Err(Error::InTransaction(_))));

    let _ = failed_requests(&database, &["k"]).await;
    for access in ["use", "operate"] {
        let role = format!("{}_{access}", database.text("current_database()").await);
        let create = format!(
            "CREATE ROLE {role}; GRANT USAGE ON SCHEMA idempotency TO {role}; \
             SELECT idempotency.grant_idempotency('{role}', '{access}', scopes => '{{*}}')"
        );
        database.observer.execute(AssertSqlSafe(create)).await.unwrap();
        let pool = PgPool::connect_lazy_with((*database.pool.connect_options()).clone().options([("role", role)]));
        match recover(&pool, async |_| Ok(Verdict::RunAgain)).await {
            Ok(counts) => assert_eq!((access, counts), ("operate", json!({"run_again": 1}))),
            Err(error) => assert!(access == "use" && format!("{error:?}").contains("42501"), "{error:?}"),
        }
    }
}
