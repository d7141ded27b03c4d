//! The example's `serve` in a real process, which SIGTERM stops. The process is this test's own program.

use std::io::{BufRead, BufReader, Read};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use axum::http::HeaderMap;
use pg_idempotency::axum::{IdempotencyLayer, Mode};
use pg_idempotency::{Key, attempt, drain_attempts};
use sqlx::postgres::PgConnectOptions;
use sqlx::{Connection, Executor, PgConnection, PgPool};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

use crate::support::{Database, app, receive, request};

/// Returns when the test no longer holds this advisory lock. It uses no pool, which a shutdown could wait for.
async fn wait_for(lock: i32) -> sqlx::Result<()> {
    let mut connection = PgConnection::connect_with(&PgConnectOptions::new()).await?;
    sqlx::query("SELECT pg_advisory_xact_lock_shared($1)").bind(lock).execute(&mut connection).await.map(drop)
}

/// A handler waits for the lock that its key names. That of key 2 then starts a task that waits for lock 3.
async fn server(limit: Duration) {
    tracing_subscriber::fmt().with_writer(std::io::stderr).init();
    let pool = PgPool::connect_lazy_with(PgConnectOptions::new());
    let tasks = pool.clone();
    let handler = async move |headers: HeaderMap| {
        let lock = headers["idempotency-key"].to_str().unwrap().parse().unwrap();
        wait_for(lock).await.unwrap();
        if lock == 2 {
            let (key, call) = (Key::new("ada", "charge:v1", 3), async |_| Ok(wait_for(3).await?));
            tokio::spawn(async move { attempt(&tasks, key, &(), call, async |_, _| Ok(())).await });
        }
        "paid"
    };
    let app = app(
        handler,
        IdempotencyLayer::new(pool.clone(), |_| "ada").mode(Mode::Attempt).wait_timeout(Some(Duration::MAX)),
    );
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    eprintln!("{}", listener.local_addr().unwrap().port());
    // The short limit expires while a duplicate waits. Closing its pool could end it before it is counted.
    let pool = if limit < Duration::from_secs(1) { PgPool::connect_lazy_with(PgConnectOptions::new()) } else { pool };
    axum_app::serve(listener, app, pool, limit).await.unwrap();
    eprintln!("{} remain", tokio::spawn(drain_attempts(Duration::ZERO)).await.unwrap());
}

struct Server {
    process: Child,
    port: u16,
}

impl Server {
    async fn start(database: &Database, limit_ms: &str) -> Self {
        let mut process = Command::new(std::env::current_exe().unwrap())
            .args(["--exact", "shutdown::sigterm_loses_no_outcome", "--nocapture"])
            .envs([("SHUTDOWN_LIMIT_MS", limit_ms), ("PGDATABASE", &database.text("current_database()").await)])
            .stdout(Stdio::null())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut port = String::new();
        BufReader::with_capacity(1, process.stderr.as_mut().unwrap()).read_line(&mut port).unwrap();
        Self { process, port: port.trim().parse().unwrap() }
    }

    /// Sends a request, and leaves when its handler is the only one that waits.
    async fn abandon(&self, database: &Database, key: &str) {
        let mut client = request(self.port, key).await;
        database.until(&waiting(key), "1").await;
        client.shutdown().await.unwrap();
        assert_eq!(client.read(&mut [0]).await.unwrap(), 0, "the server has noticed");
    }

    async fn terminate(&self) {
        let kill = Command::new("sh").args(["-c", &format!("kill -TERM {}", self.process.id())]).status();
        assert!(kill.unwrap().success());
        while TcpStream::connect(("127.0.0.1", self.port)).await.is_ok() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }

    /// Waits for a clean exit, and returns the log.
    fn exit(mut self) -> String {
        let mut log = String::new();
        self.process.stderr.take().unwrap().read_to_string(&mut log).unwrap();
        assert!(self.process.wait().unwrap().success(), "{log}");
        log
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

fn waiting(lock: &str) -> String {
    format!(
        "SELECT count(*) FROM pg_locks JOIN pg_database AS d ON d.oid = database \
         WHERE datname = current_database() AND locktype = 'advisory' AND objid = {lock} AND NOT granted"
    )
}

#[tokio::test]
async fn sigterm_loses_no_outcome() {
    if let Ok(limit) = std::env::var("SHUTDOWN_LIMIT_MS") {
        return server(Duration::from_millis(limit.parse().unwrap())).await;
    }
    let database = Database::new(1).await;
    let mut locks = database.pool.acquire().await.unwrap();
    locks.execute("SELECT pg_advisory_lock(generate_series(1, 4))").await.unwrap();

    let server = Server::start(&database, "300000").await;
    let patient = request(server.port, "1").await;
    database.until(&waiting("1"), "1").await;
    server.abandon(&database, "2").await;
    server.terminate().await;
    locks.execute("SELECT pg_advisory_unlock(1)").await.unwrap();
    assert_eq!(receive(patient).await.1, "paid");
    // The server has no connection left. The third attempt begins during the drain.
    locks.execute("SELECT pg_advisory_unlock(2)").await.unwrap();
    database.until(&waiting("3"), "1").await;
    assert_eq!(database.settled("http:v1", 2).await, "completed");
    locks.execute("SELECT pg_advisory_unlock(3)").await.unwrap();
    assert_eq!(server.exit(), "0 remain\n");
    assert_eq!(database.text("SELECT count(*) FROM idempotency.idempotency_keys WHERE state = 'completed'").await, "3");

    let server = Server::start(&database, "10").await;
    server.abandon(&database, "4").await;
    // A duplicate waits for key 4. Its later claims show that the first has returned.
    let _duplicate = request(server.port, "4").await;
    let claimed = "SELECT coalesce(max(query_start), '-infinity') FROM pg_stat_activity \
        WHERE datname = current_database() AND pid <> pg_backend_pid() AND query LIKE '%begin_attempt(%'";
    for _ in 0..5 {
        let last = database.text(claimed).await;
        database.until(&format!("({claimed}) > '{last}'"), "true").await;
    }
    server.terminate().await;
    let log = server.exit();
    let warning = r#"operation="http:v1" scope="ada" key="4" reason="still running at the drain limit""#;
    assert!(log.ends_with(&format!("{warning}\n2 remain\n")) && log.lines().count() == 2, "{log}");
}
