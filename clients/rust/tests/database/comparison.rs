//! A key adds protection and changes nothing else: generated handlers run without a key, with a key, and as a retry.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use axum::body::Body;
use axum::http::{HeaderValue, Request, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::{Router, routing::post};
use futures_util::stream;
use pg_idempotency::axum::{Commit, Rollback, Tx};
use pg_idempotency::{Error, once};
use sqlx::{Connection, Executor};

use crate::support::{Database, Random, Received, app, insert, key, keyed, send};

#[derive(Clone, Copy, Debug)]
enum Step {
    Write,
    CommittedSavepoint,
    RolledBackSavepoint,
    DroppedSavepoint,
    ErrorInSavepoint,
    IgnoredError,
    NestedOnce,
    AfterCommit,
    SetLocal,
}

#[derive(Clone, Copy, Debug)]
enum End {
    Status(u16),
    WithRollback(u16),
    WithCommit(u16),
    /// The application's own error, from `?`.
    Rejection {
        commit: bool,
    },
    /// The crate's error, from `?` on a call that leaves the transaction intact.
    InvalidKey {
        commit: bool,
    },
    Query(&'static str),
    WritingStream,
    BrokenStream,
    SpawnedWrite,
    SpawnedPanic,
    Panic,
}

const STEPS: [Step; 9] = {
    use Step::*;
    [
        Write,
        CommittedSavepoint,
        RolledBackSavepoint,
        DroppedSavepoint,
        ErrorInSavepoint,
        IgnoredError,
        NestedOnce,
        AfterCommit,
        SetLocal,
    ]
};

/// When an end commits, if the transaction is intact.
#[derive(Clone, Copy, PartialEq)]
enum Commits {
    Always,
    /// Unless `rollback_client_errors` is true.
    Marked,
    /// If `rollback_client_errors` is false and the handler has written.
    IfKept,
    /// Never, and the response is 500 if `rollback_client_errors` is false.
    Lost,
    Never,
}

/// An end, its status if the transaction is intact, and when it commits.
const ENDS: [(End, Option<u16>, Commits); 24] = {
    use Commits::*;
    [
        (End::Status(201), Some(201), Always),
        (End::Status(303), Some(303), Always),
        (End::Status(403), Some(403), IfKept),
        (End::Status(408), Some(408), Never),
        (End::Status(429), Some(429), IfKept),
        (End::Status(502), Some(502), Never),
        (End::WithRollback(200), Some(200), Never),
        (End::WithRollback(404), Some(404), Never),
        (End::WithCommit(401), Some(401), Marked),
        (End::WithCommit(408), Some(408), Never),
        (End::WithCommit(429), Some(429), Marked),
        (End::WithCommit(500), Some(500), Never),
        (End::Rejection { commit: false }, Some(409), IfKept),
        (End::Rejection { commit: true }, Some(409), Marked),
        (End::InvalidKey { commit: false }, Some(400), IfKept),
        (End::InvalidKey { commit: true }, Some(400), Marked),
        (End::Query("SELECT 'x'::int"), Some(400), Lost),
        (End::Query("SELECT 1 / 0"), Some(500), Never),
        (End::Query("DO 'BEGIN RAISE serialization_failure; END'"), Some(503), Never),
        (End::WritingStream, Some(200), Always),
        (End::BrokenStream, Some(500), Never),
        (End::SpawnedWrite, Some(500), Never),
        (End::SpawnedPanic, Some(500), Never),
        (End::Panic, None, Never),
    ]
};

async fn run(mut tx: Tx, steps: Vec<Step>, end: End, hooks: Arc<AtomicUsize>) -> axum::response::Result<Response> {
    for step in steps {
        match step {
            Step::Write => drop(insert(&mut tx, "Write").await?),
            Step::IgnoredError => drop(tx.execute("SELECT 1 / 0").await),
            Step::SetLocal => _ = tx.execute("SET LOCAL search_path = public").await.map_err(Error::from)?,
            Step::AfterCommit => {
                let hooks = Arc::clone(&hooks);
                tx.after_commit(async move { _ = hooks.fetch_add(1, Ordering::Relaxed) });
            }
            Step::NestedOnce => {
                static KEYS: AtomicUsize = AtomicUsize::new(0);
                let key = key(KEYS.fetch_add(1, Ordering::Relaxed));
                once(&mut *tx, key, &(), async |tx| insert(tx, "NestedOnce").await).await?;
            }
            _ => {
                let mut savepoint = tx.begin().await.map_err(Error::from)?;
                insert(&mut savepoint, &format!("{step:?}")).await?;
                match step {
                    Step::CommittedSavepoint => savepoint.commit().await.map_err(Error::from)?,
                    Step::RolledBackSavepoint => savepoint.rollback().await.map_err(Error::from)?,
                    Step::ErrorInSavepoint => drop(savepoint.execute("SELECT 1 / 0").await),
                    _ => {}
                }
            }
        }
    }
    let status = |code| StatusCode::from_u16(code).unwrap();
    Ok(match end {
        End::Status(code) => {
            (status(code), [("x-kept", HeaderValue::from_bytes(b"\xe9").unwrap())], "body").into_response()
        }
        End::WithRollback(code) => (status(code), Rollback, "body").into_response(),
        End::WithCommit(code) => (status(code), Commit, "body").into_response(),
        End::Rejection { commit } => Err((StatusCode::CONFLICT, commit.then_some(Commit), "sold out"))?,
        End::InvalidKey { commit } => {
            let result = once(&mut *tx, key(""), &(), async |_| Ok::<_, Error>(())).await;
            result.map_err(|error| (commit.then_some(Commit), error))?.into_response()
        }
        End::Query(query) => tx.execute(query).await.map(drop).map_err(Error::from)?.into_response(),
        End::WritingStream => {
            let write = async move { insert(&mut tx, "late").await.map(|_| "body") };
            ([("content-length", "4")], Body::from_stream(stream::once(write))).into_response()
        }
        End::BrokenStream => Body::from_stream(stream::iter([Ok("x"), Err("broken")])).into_response(),
        End::SpawnedWrite | End::SpawnedPanic => {
            tokio::spawn(async move {
                let _ = insert(&mut tx, "late").await;
                assert!(matches!(end, End::SpawnedWrite), "expected");
            });
            StatusCode::ACCEPTED.into_response()
        }
        End::Panic => panic!("expected"),
    })
}

/// The rows that the steps leave if the request commits.
fn expected_rows(steps: &[Step], end: End) -> Vec<String> {
    let kept = steps.iter().filter(|step| matches!(step, Step::Write | Step::CommittedSavepoint | Step::NestedOnce));
    let late = matches!(end, End::WritingStream).then(|| "late".into());
    kept.map(|step| format!("{step:?}")).chain(late).collect()
}

#[tokio::test]
async fn key_changes_nothing_else() {
    compare(None).await;
}

#[tokio::test]
async fn key_changes_nothing_else_if_client_errors_keep_their_writes() {
    compare(Some(false)).await;
}

#[tokio::test]
async fn key_changes_nothing_else_if_client_errors_roll_back() {
    compare(Some(true)).await;
}

async fn compare(rollback_client_errors: Option<bool>) {
    let database = Database::new(1).await;
    let layer = rollback_client_errors.into_iter().fold(database.layer(), |it, value| it.rollback_client_errors(value));
    let mut random = Random(1);
    for (case, (end, status, commits)) in ENDS.into_iter().cycle().take(ENDS.len() * 8).enumerate() {
        let steps: Vec<_> = random.several(&STEPS);
        let (context, hooks) = (format!("{steps:?} {end:?}"), Arc::new(AtomicUsize::new(0)));
        let handler = {
            let (steps, hooks) = (steps.clone(), Arc::clone(&hooks));
            move |tx| run(tx, steps, end, hooks)
        };
        let app = Router::new().route("/", post(handler)).route_layer(layer.clone());
        let observe = async |request| {
            let app = app.clone();
            let response = tokio::spawn(async move { send(&app, request).await }).await.ok();
            database.assert_no_open_transaction().await;
            (response, database.take_orders().await, hooks.swap(0, Ordering::Relaxed))
        };
        let (plain, first) = (observe(Request::post("/")).await, observe(keyed(case)).await);
        assert_eq!(plain, first, "{context}");

        let (mut response, rows, hooks) = first;
        let intact = !steps.iter().any(|step| matches!(step, Step::IgnoredError));
        let keeps = rollback_client_errors == Some(false);
        let status = if keeps && commits == Commits::Lost { Some(500) } else { status };
        assert!(!intact || response.as_ref().map(|response| response.status) == status, "{context}");
        let commits = match commits {
            Commits::Always => true,
            Commits::Marked => rollback_client_errors != Some(true),
            Commits::IfKept => keeps && !expected_rows(&steps, end).is_empty(),
            Commits::Lost | Commits::Never => false,
        };
        if intact && commits {
            let registered = steps.iter().filter(|step| matches!(step, Step::AfterCommit)).count();
            assert_eq!((rows, hooks), (expected_rows(&steps, end), registered), "{context}");
            response.as_mut().unwrap().replayed = true;
        } else {
            assert_eq!((rows.len(), hooks), (0, 0), "{context}");
            let succeeded = response.as_ref().is_some_and(|response| response.status < 400);
            assert!(!succeeded || matches!(end, End::WithRollback(_)), "{context}");
        }
        assert_eq!(observe(keyed(case)).await, (response, vec![], 0), "{context}");
    }
}

#[tokio::test]
async fn attempt_mode_changes_nothing_else() {
    let (database, mut random) = (Database::new(1).await, Random(2));
    let layer = database.attempt_layer();
    for (case, (end, ..)) in ENDS.into_iter().cycle().take(ENDS.len() * 4).enumerate() {
        let (steps, hooks) = (random.several(&STEPS), Arc::new(AtomicUsize::new(0)));
        let context = format!("{steps:?} {end:?}");
        let handler = {
            let hooks = Arc::clone(&hooks);
            move |tx| run(tx, steps, end, hooks)
        };
        let app = app(handler, layer.clone());
        let observe = async |request| {
            let app = app.clone();
            let response = tokio::spawn(async move { send(&app, request).await }).await.ok();
            database.assert_no_open_transaction().await;
            (response, database.take_orders().await, hooks.swap(0, Ordering::Relaxed))
        };
        let (plain, first) = (observe(Request::post("/")).await, observe(keyed(case)).await);
        assert_eq!(plain, first, "{context}");

        database.settled("http:v1", case).await;
        let (retry, rows, hooks) = observe(keyed(case)).await;
        assert_eq!((rows.len(), hooks), (0, 0), "{context}");
        match first.0.filter(|response| response.status < 500 && response.status != 408) {
            Some(response) => assert_eq!(retry, Some(Received { replayed: true, ..response }), "{context}"),
            None => assert_eq!(retry.unwrap().problem(), (409, "outcome_unknown".into()), "{context}"),
        }
    }
}
