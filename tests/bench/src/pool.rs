//! Runs thousands of clients through PgBouncer, each with one connection. pgbench is unsuitable, because its clients
//! abort at the first 55P03.

use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use tokio::task::JoinSet;
use tokio_postgres::error::SqlState;
use tokio_postgres::{Client, Config, NoTls, Statement};

use crate::server::CALLER;

/// How long a client pauses after 55P03.
const BACKOFF: Duration = Duration::from_secs(1);

pub struct Pool {
    console: Client,
    clients: Vec<Arc<(Client, Statement)>>,
}

/// A request to debit an account by 1.
pub struct Debit {
    pub account: i64,
    pub key: String,
}

/// A client's final result, after any retries.
pub struct CallResult {
    pub account: i64,
    pub response: String,
    /// The time from the start of the whole run until this result arrived.
    pub seconds: f64,
}

impl Pool {
    /// Connects `count` clients to the pooler on a loopback port.
    pub async fn connect(port: u16, database: &str, count: usize) -> Result<Self> {
        let console = session(port, "pgbouncer", "admin").await?;
        let limit = format!("SET max_client_conn = {}", count + 100);
        console.batch_execute(&limit).await?;
        let mut clients = Vec::new();
        for _ in 0..count {
            let client = session(port, database, CALLER).await?;
            let statement = client.prepare("SELECT debit_once($1, $2, 1)::text").await?;
            clients.push(Arc::new((client, statement)));
        }
        Ok(Pool { console, clients })
    }

    /// Sets the pool size and reopens the server connections, so that they pick up changed role and database settings.
    pub async fn resize(&self, connections: u32) -> Result<()> {
        let size = format!("SET default_pool_size = {connections}");
        for command in [&size, "RECONNECT", "WAIT_CLOSE"] {
            self.console.batch_execute(command).await?;
        }
        Ok(())
    }

    /// All clients send concurrently, and retry after 55P03. `debit` maps a client's number (from 1) to its request.
    pub async fn send(&self, debit: impl Fn(i64) -> Debit) -> Result<Vec<CallResult>> {
        let started = Instant::now();
        let mut calls = JoinSet::new();
        for (client, number) in self.clients.iter().zip(1..) {
            calls.spawn(call(Arc::clone(client), debit(number), started));
        }
        calls.join_all().await.into_iter().collect()
    }
}

async fn call(
    client: Arc<(Client, Statement)>,
    debit: Debit,
    started: Instant,
) -> Result<CallResult> {
    let (client, statement) = &*client;
    let Debit { account, key } = debit;
    loop {
        match client.query_one(statement, &[&account, &key]).await {
            Err(error) if error.code() == Some(&SqlState::LOCK_NOT_AVAILABLE) => {
                tokio::time::sleep(BACKOFF).await;
            }
            row => {
                return Ok(CallResult {
                    account,
                    response: row?.get(0),
                    seconds: started.elapsed().as_secs_f64(),
                });
            }
        }
    }
}

async fn session(port: u16, database: &str, user: &str) -> Result<Client> {
    let (client, connection) = Config::new()
        .host("127.0.0.1")
        .port(port)
        .dbname(database)
        .user(user)
        .connect(NoTls)
        .await
        .context("cannot connect to the pooler")?;
    tokio::spawn(connection);
    Ok(client)
}
