//! The limits and the log of the wait for an unavailable database. tests/sweep has the faults at each step.

use std::time::Duration;

use axum::http::StatusCode;
use futures_util::future::try_join_all;
use pg_idempotency::axum::{CurrentAttempt, IdempotencyLayer, Mode};
use pg_idempotency::{Completion, Error, Failure, attempt};
use sqlx::postgres::PgConnectOptions;
use sqlx::{Executor, PgPool};
use tokio::net::TcpSocket;

use crate::support::{Database, Log, app, insert, key, keyed, send};

const WAITING: &str = "waiting for the database to store an outcome";

/// A pool that reuses no connection, so that a wrong address acts as an outage.
#[derive(Clone)]
struct Server {
    pool: PgPool,
    address: PgConnectOptions,
}

impl Server {
    fn new(database: &Database) -> Self {
        let address = (*database.pool.connect_options()).clone();
        let options = database.pool.options().clone().before_acquire(|_, _| Box::pin(async { Ok(false) }));
        Self { pool: options.acquire_timeout(Duration::from_secs(3600)).connect_lazy_with(address.clone()), address }
    }

    fn fail(&self) {
        self.pool.set_connect_options(self.address.clone().socket(env!("CARGO_TARGET_TMPDIR")));
    }

    fn restore(&self) {
        self.pool.set_connect_options(self.address.clone());
    }
}

async fn until_waiting(log: &Log) {
    let logged = async {
        while log.count(WAITING) == 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    assert!(tokio::time::timeout(Duration::from_secs(60), logged).await.is_ok(), "the wait was not logged");
}

fn provider(outcome: &str) -> Result<Completion<String>, Failure> {
    match outcome {
        "completed" => Ok(Completion::new("ch_1".to_owned())),
        "refused" => Ok(Completion::refused("ch_1".to_owned())),
        "released" => Err(Failure::not_performed("rate limited")),
        _ => Err("no response".into()),
    }
}

#[tokio::test]
async fn known_outcome_outlasts_an_outage() {
    let database = Database::new(2).await;
    let server = Server::new(&database);
    for (name, outcome, meanwhile, state, error) in [
        ("response", "completed", None, "completed", None),
        ("refusal", "refused", None, "refused", None),
        ("release", "released", None, "released", Some("NotPerformed")),
        ("late response", "completed", Some("mark_attempt_unknown"), "completed", None),
        ("late release", "released", Some("mark_attempt_unknown"), "unknown", Some("NotPerformed")),
        ("stale", "completed", Some("release_attempt"), "released", Some("StaleAttempt")),
    ] {
        let (log, _guard) = Log::capture();
        let call = async |_| {
            server.fail();
            provider(outcome)
        };
        let restart = async {
            until_waiting(&log).await;
            if let Some(function) = meanwhile {
                let call = format!("idempotency.{function}(scope, operation, request_key, token, 'by the test')");
                database
                    .text(&format!("SELECT {call} FROM idempotency.find_attempt('ada', 'order:v1', '{name}')"))
                    .await;
            }
            server.restore();
            std::future::pending().await
        };
        let run = attempt(&server.pool, key(name), &(), call, async |tx, id| Ok(insert(tx, id).await.map(drop)?));
        let result = tokio::select! { result = run => result, never = restart => never };
        assert!(format!("{result:?}").contains(error.unwrap_or("Ok(")), "{name}: {result:?}");
        assert_eq!(database.settled("order:v1", name).await, state);
        assert_eq!(database.take_orders().await.len(), usize::from(state == "completed"));
        let line = format!(r#"{WAITING}: operation="order:v1" scope="ada" key="{name}" outcome="{outcome}""#);
        assert_eq!((log.count(&line), log.count("ch_1")), (1, 0));
    }
}

/// sqlx retries a refused connection until the pool's `acquire_timeout`, for the renewal as for the outcome.
#[tokio::test]
async fn wait_is_logged_while_connections_are_refused_and_a_renewal_is_in_flight() {
    let (server, lease) = (Server::new(&Database::new(2).await), Duration::from_millis(300));
    let (log, _guard) = Log::capture();
    let refusing = TcpSocket::new_v4().unwrap();
    refusing.bind(([127, 0, 0, 1], 0).into()).unwrap();
    let call = async |_| {
        server.pool.set_connect_options(server.address.clone().host("127.0.0.1").port(refusing.local_addr()?.port()));
        tokio::time::sleep(lease).await;
        provider("completed")
    };
    let run = attempt(&server.pool, key("k").lease(lease), &(), call, async |_, _| Ok(()));
    let restart = async {
        until_waiting(&log).await;
        server.restore();
    };
    assert_eq!(tokio::join!(run, restart).0.unwrap().response, "ch_1");
}

#[tokio::test]
async fn claim_does_not_return_a_read_only_connection_to_the_pool() {
    let pool = Database::new(1).await.pool;
    sqlx::query("SET default_transaction_read_only = on").execute(&pool).await.unwrap();
    let deliver = || attempt(&pool, key("k"), &(), async |_| provider("completed"), async |_, _| Ok(()));
    assert!(matches!(deliver().await, Err(Error::Unavailable(_))));
    assert_eq!(deliver().await.unwrap().response, "ch_1");
}

#[tokio::test]
async fn route_heals_a_stale_pool_but_closes_one_connection_per_claim_of_a_read_only_server() {
    let database = Database::new(4).await;
    let (pool, writable) = (&database.pool, (*database.pool.connect_options()).clone());
    let fill_read_only = async || {
        pool.set_connect_options(writable.clone().options([("default_transaction_read_only", "on")]));
        for mut connection in try_join_all((0..4).map(|_| pool.acquire())).await.unwrap() {
            connection.execute("SET default_transaction_read_only = on").await.unwrap();
            connection.return_to_pool().await;
        }
    };
    let app = app(async || StatusCode::CREATED, database.attempt_layer().attempt_pool(pool.clone()));
    let statuses = async |key, count| {
        let mut statuses = Vec::new();
        for _ in 0..count {
            statuses.push(send(&app, keyed(key)).await.status);
        }
        statuses
    };
    fill_read_only().await;
    assert_eq!(statuses("first", 1).await, [503]);
    fill_read_only().await;
    pool.set_connect_options(writable.clone());
    assert_eq!(statuses("first", 5).await, [503, 503, 503, 503, 201]);

    fill_read_only().await;
    pool.set_connect_options(writable.clone());
    assert_eq!(statuses("second", 1).await, [201]);
}

#[tokio::test]
async fn wait_ends_with_the_lease() {
    let server = Server::new(&Database::new(1).await);
    let (log, _guard) = Log::capture();
    let call = async |_| {
        server.fail();
        provider("completed")
    };
    let short = key("k").lease(Duration::from_millis(500));
    let error = attempt(&server.pool, short, &(), call, async |_, _| panic!("record ran")).await.unwrap_err();
    assert!(matches!(error, Error::Unavailable(_)));
    assert_eq!((error.response::<String>().as_deref(), log.count("has no outcome")), (Some("ch_1"), 1));
}

/// With refused connections, every try lasts for the pool's `acquire_timeout`.
#[tokio::test]
async fn first_try_that_outlasts_the_wait_is_the_last() {
    let database = Database::new(1).await;
    let (server, lease) = (Server::new(&database), Duration::from_millis(100));
    let (log, _guard) = Log::capture_up_to(tracing::Level::DEBUG);
    let call = async |_| {
        server.fail();
        // This blocks the test's only thread during the first try.
        tokio::spawn(async move { std::thread::sleep(lease) });
        provider("completed")
    };
    let error = attempt(&server.pool, key("k").lease(lease), &(), call, async |_, _| Ok(())).await.unwrap_err();
    assert_eq!(error.response::<String>().as_deref(), Some("ch_1"));
    assert_eq!((log.count("could not end the attempt"), log.count("has no outcome")), (0, 1));
}

#[tokio::test]
async fn other_failures_do_not_wait() {
    let database = Database::new(1).await;
    let (log, _guard) = Log::capture();
    for (fault, outcome) in [("in call", "unknown"), ("closed", "completed"), ("closed", "released")] {
        let server = Server::new(&database);
        let call = async |_| {
            match fault {
                "in call" => server.fail(),
                "closed" => server.pool.close().await,
                _ => {}
            }
            provider(outcome)
        };
        let error =
            attempt(&server.pool, key(format!("{fault} {outcome}")), &(), call, async |_, _| Ok(())).await.unwrap_err();
        assert_eq!((error.response::<String>().is_some(), log.count(WAITING)), (outcome == "completed", 0), "{fault}");
    }
}

#[tokio::test]
async fn route_responds_during_an_outage_and_stores_its_outcome_afterward() {
    let database = Database::new(1).await;
    let (log, _guard) = Log::capture();
    for (outcome, status) in [("completed", StatusCode::CREATED), ("released", StatusCode::TOO_MANY_REQUESTS)] {
        let server = Server::new(&database);
        let failing = server.clone();
        let handler = async move |attempt: CurrentAttempt| {
            if attempt.number > 1 {
                return StatusCode::CREATED;
            }
            failing.fail();
            if outcome == "released" {
                attempt.not_performed();
            }
            status
        };
        let app = app(
            handler,
            IdempotencyLayer::new(server.pool.clone(), |_| "ada").mode(Mode::Attempt).attempt_pool(server.pool.clone()),
        );
        assert_eq!(send(&app, keyed(outcome)).await.status, status.as_u16());
        server.restore();
        assert_eq!(database.settled("http:v1", outcome).await, outcome);
        let retry = send(&app, keyed(outcome)).await;
        assert_eq!((retry.status, retry.replayed), (201, outcome == "completed"));
    }
    assert_eq!(log.count(WAITING), 2);
}
