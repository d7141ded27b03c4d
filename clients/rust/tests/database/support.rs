use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, Request, request::Builder};
use axum::{handler::Handler, routing::any};
use pg_idempotency::axum::{CaptureLayer, IdempotencyLayer, Mode};
use pg_idempotency::{Error, Key};
use sqlx::postgres::{PgConnectOptions, PgPoolOptions};
use sqlx::{AssertSqlSafe, Connection, Executor, PgConnection, PgPool};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::{OnceCell, Semaphore};
use tower_service::Service;

/// A row for the item "commit waits" blocks COMMIT while a test holds advisory lock 1.
const SCHEMA: &str = r#"
    CREATE TABLE orders (id serial, item text NOT NULL);
    CREATE FUNCTION wait() RETURNS trigger LANGUAGE plpgsql AS
        'BEGIN PERFORM pg_advisory_xact_lock_shared(1); RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER wait AFTER INSERT ON orders INITIALLY DEFERRED
        FOR EACH ROW WHEN (NEW.item = 'commit waits') EXECUTE FUNCTION wait();
    SELECT idempotency.configure_operation('repeatable:v1', '{"repeatable": true}')"#;

pub struct Database {
    /// The application's pool.
    pub pool: PgPool,
    /// For the test's own queries.
    pub observer: PgPool,
}

impl Database {
    pub async fn new(connections: u32) -> Self {
        static TEMPLATE: OnceCell<String> = OnceCell::const_new();
        let template = TEMPLATE.get_or_init(|| {
            create_installed(match std::env::var("EDITION").as_deref() {
                Ok("extension") => "CREATE EXTENSION idempotency SCHEMA idempotency".into(),
                _ => pg_idempotency::install_sql("idempotency"),
            })
        });
        Self::connect(connections, &create_database(template.await).await)
    }

    /// With the SQL edition of a release that is too old for the crate.
    pub async fn outdated(connections: u32) -> Self {
        let edition = include_str!("../../../../tests/upgrade/0.5.0/hosted.sql");
        Self::connect(connections, &create_installed(format!("SET LOCAL search_path = idempotency; {edition}")).await)
    }

    fn connect(connections: u32, name: &str) -> Self {
        let options = PgConnectOptions::new().database(name);
        let observer = PgPool::connect_lazy_with(options.clone());
        let pool = PgPoolOptions::new().max_connections(connections).connect_lazy_with(options.application_name("app"));
        Self { pool, observer }
    }

    pub fn layer(&self) -> IdempotencyLayer {
        IdempotencyLayer::new(self.pool.clone(), |_| "ada").mode(Mode::Transaction)
    }

    pub fn attempt_layer(&self) -> IdempotencyLayer {
        self.layer().mode(Mode::Attempt)
    }

    /// Waits until the key's attempt has ended, and returns its state.
    pub async fn settled(&self, operation: &str, key: impl std::fmt::Display) -> String {
        let state = format!("SELECT state FROM idempotency.find_attempt('ada', '{operation}', '{key}')");
        self.until(&format!("({state}) IS DISTINCT FROM 'in_progress'"), "true").await;
        self.text(&state).await
    }

    pub async fn text(&self, query: &str) -> String {
        let query = AssertSqlSafe(format!("SELECT coalesce(({query})::text, '')"));
        sqlx::query_scalar(query).fetch_one(&self.observer).await.unwrap()
    }

    /// Deletes the committed orders, and returns their items.
    pub async fn take_orders(&self) -> Vec<String> {
        let delete = "WITH deleted AS (DELETE FROM orders RETURNING *) SELECT item FROM deleted ORDER BY id";
        sqlx::query_scalar(delete).fetch_all(&self.observer).await.unwrap()
    }

    pub async fn until(&self, query: &str, expected: &str) {
        for _ in 0..12_000 {
            if self.text(query).await == expected {
                return;
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        panic!("{query} did not return {expected}");
    }

    /// Checks a pool of one connection. A statement starts a transaction only if none is open.
    pub async fn assert_no_open_transaction(&self) {
        let query = "SELECT now() = statement_timestamp(), current_setting('transaction_read_only') = 'off'";
        let row = self.pool.fetch_one(query).await.unwrap();
        assert!(sqlx::Row::get::<bool, _>(&row, 1), "the pool has a read-only connection");
        assert!(sqlx::Row::get::<bool, _>(&row, 0), "the pool has a connection in a transaction");
    }
}

async fn create_database(template: &str) -> String {
    static COUNT: AtomicU32 = AtomicU32::new(0);
    let name = format!("test_{}_{}", std::process::id(), COUNT.fetch_add(1, Ordering::Relaxed));
    let mut server = PgConnection::connect_with(&PgConnectOptions::new()).await.unwrap();
    server.execute(AssertSqlSafe(format!("CREATE DATABASE {name} TEMPLATE {template}"))).await.unwrap();
    name
}

async fn create_installed(install: String) -> String {
    let name = create_database("template0").await;
    let mut connection = PgConnection::connect_with(&PgConnectOptions::new().database(&name)).await.unwrap();
    for statement in ["CREATE SCHEMA idempotency".into(), install, SCHEMA.into()] {
        connection.execute(AssertSqlSafe(statement)).await.unwrap();
    }
    // A database with a session cannot be copied.
    connection.close().await.unwrap();
    name
}

pub fn key(name: impl std::fmt::Display) -> Key {
    Key::new("ada", "order:v1", name)
}

pub async fn insert(connection: &mut PgConnection, item: &str) -> Result<i32, Error> {
    let insert = sqlx::query_scalar("INSERT INTO orders (item) VALUES ($1) RETURNING id");
    Ok(insert.bind(item).fetch_one(connection).await?)
}

#[derive(Debug, PartialEq)]
pub struct Received {
    pub status: u16,
    pub replayed: bool,
    pub headers: HeaderMap,
    pub body: Bytes,
}

impl Received {
    pub fn problem(&self) -> (u16, String) {
        let problem: serde_json::Value = serde_json::from_slice(&self.body).unwrap();
        (self.status, problem["error"]["code"].as_str().unwrap().replace("idempotency_", ""))
    }
}

pub fn keyed(key: impl ToString) -> Builder {
    Request::post("/").header("Idempotency-Key", key.to_string().as_bytes())
}

pub fn app<T: 'static>(handler: impl Handler<T, ()>, layer: IdempotencyLayer) -> Router {
    Router::new().route("/", any(handler)).route_layer(layer).layer(CaptureLayer)
}

pub async fn send(app: &Router, request: Builder) -> Received {
    send_body(app, request, Body::empty()).await
}

pub async fn send_body(app: &Router, request: Builder, body: impl Into<Body>) -> Received {
    let (mut parts, body) = app.clone().call(request.body(body.into()).unwrap()).await.unwrap().into_parts();
    Received {
        status: parts.status.as_u16(),
        replayed: parts.headers.remove("idempotent-replayed").is_some(),
        headers: parts.headers,
        body: axum::body::to_bytes(body, usize::MAX).await.unwrap(),
    }
}

/// Sends a request to a real server, which closes the connection after the response.
pub async fn request(port: u16, key: &str) -> TcpStream {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await.unwrap();
    let request = format!("POST / HTTP/1.1\r\nHost: test\r\nConnection: close\r\nIdempotency-Key: {key}\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

/// Returns the head and the body of a response. Fails unless it has exactly one framing, which fits the bytes.
pub async fn receive(mut stream: TcpStream) -> (String, String) {
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    let (head, mut rest) = response.split_once("\r\n\r\n").unwrap_or_else(|| panic!("no response: {response:?}"));
    let is_framing = |line: &&str| line.starts_with("content-length:") || line.starts_with("transfer-encoding:");
    let mut body = String::new();
    match head.lines().filter(is_framing).collect::<Vec<_>>()[..] {
        [] if head.starts_with("HTTP/1.1 204") => assert_eq!(rest, ""),
        [length] if length == format!("content-length: {}", rest.len()) => body = rest.into(),
        ["transfer-encoding: chunked"] => {
            while rest != "0\r\n\r\n" {
                let (size, tail) = rest.split_once("\r\n").unwrap();
                let (chunk, tail) = tail.split_at(usize::from_str_radix(size, 16).unwrap());
                body.push_str(chunk);
                rest = tail.strip_prefix("\r\n").unwrap();
            }
        }
        _ => panic!("invalid framing: {response:?}"),
    }
    (head.into(), body)
}

/// Lets a test stop a handler halfway.
#[derive(Clone)]
pub struct Gate(pub Arc<[Semaphore; 2]>);

impl Gate {
    pub fn new() -> Self {
        Self(Arc::new([Semaphore::new(0), Semaphore::new(0)]))
    }

    pub async fn pass(&self) {
        self.0[0].add_permits(1);
        self.0[1].acquire().await.unwrap().forget();
    }

    pub async fn reached(&self) {
        tokio::time::timeout(Duration::from_secs(120), self.0[0].acquire()).await.unwrap().unwrap().forget();
    }

    pub fn open(&self) {
        self.0[1].add_permits(1);
    }
}

/// Collects what this thread logs.
#[derive(Clone, Default)]
pub struct Log(Arc<Mutex<Vec<u8>>>);

impl Log {
    pub fn capture() -> (Self, tracing::subscriber::DefaultGuard) {
        Self::capture_up_to(tracing::Level::INFO)
    }

    pub fn capture_up_to(level: tracing::Level) -> (Self, tracing::subscriber::DefaultGuard) {
        // With a single subscriber, tracing caches the interest of whichever thread logs first.
        let _ = tracing::subscriber::set_global_default(tracing_subscriber::fmt().with_writer(std::io::sink).finish());
        let (log, builder) = (Self::default(), tracing_subscriber::fmt().with_max_level(level));
        (log.clone(), tracing::subscriber::set_default(builder.with_writer(move || log.clone()).finish()))
    }

    pub fn count(&self, text: &str) -> usize {
        String::from_utf8_lossy(&self.0.lock().unwrap()).lines().filter(|line| line.contains(text)).count()
    }
}

impl std::io::Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        std::io::Write::write(&mut *self.0.lock().unwrap(), bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// A seeded generator.
pub struct Random(pub u64);

impl Random {
    pub fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (self.0 >> 33) as usize % bound
    }

    /// Returns up to four of the choices.
    pub fn several<T: Copy>(&mut self, choices: &[T]) -> Vec<T> {
        (0..self.below(5)).map(|_| choices[self.below(choices.len())]).collect()
    }
}
