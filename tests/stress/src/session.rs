//! Connections to the server, which can be dropped abruptly to simulate a killed client.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use tokio::task::JoinHandle;
use tokio_postgres::tls::NoTlsStream;
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Config, Connection, Error, NoTls, Socket, Statement};

use crate::call::{Call, CallResult};
use crate::edition::Edition;

/// How long to retry connecting while the server is recovering or has no free connection slots.
const AWAY: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub struct Target {
    config: Config,
    pub edition: Edition,
}

impl Target {
    pub fn new(host: &str, port: u16, user: &str, dbname: &str, edition: Edition) -> Self {
        let mut config = Config::new();
        config
            .host(host)
            .port(port)
            .user(user)
            .dbname(dbname)
            .application_name("stress");
        // The workload causes deadlocks, so detect them sooner than the default of one second.
        config.options("-c deadlock_timeout=20ms");
        Self { config, edition }
    }

    pub fn in_database(&self, dbname: &str) -> Self {
        let mut config = self.config.clone();
        config.dbname(dbname);
        Self { config, ..*self }
    }

    pub fn database(&self) -> &str {
        self.config.get_dbname().unwrap_or_default()
    }

    /// Opens a plain connection, without a `Session`'s statement cache and error classification.
    pub async fn connect(&self) -> Result<Client> {
        let (client, connection) = self.reach().await?;
        // The task ends when the client is dropped.
        tokio::spawn(connection);
        Ok(client)
    }

    /// Connects without retrying, so that the caller can inspect the error.
    pub async fn try_connect(&self) -> Result<Client, Error> {
        let (client, connection) = self.config.connect(NoTls).await?;
        tokio::spawn(connection);
        Ok(client)
    }

    /// Retries until the server accepts the connection, for at most `AWAY`.
    async fn reach(&self) -> Result<(Client, Connection<Socket, NoTlsStream>)> {
        let deadline = Instant::now() + AWAY;
        loop {
            match self.config.connect(NoTls).await {
                Ok(pair) => return Ok(pair),
                Err(error) if Instant::now() > deadline => bail!("{}", describe(&error)),
                Err(_) => tokio::time::sleep(Duration::from_millis(20)).await,
            }
        }
    }

    /// Installs the edition, and the workload's tables and functions.
    /// `version` is empty or a clause of CREATE EXTENSION.
    pub async fn install(&self, version: &str) -> Result<()> {
        let (client, connection) = self.config.connect(NoTls).await?;
        let driver = tokio::spawn(connection);
        client
            .batch_execute(&self.edition.install_script(version)?)
            .await?;
        client.batch_execute(self.edition.workload_script()).await?;
        drop(client);
        Ok(driver.await??)
    }
}

/// A result row, with each value as text.
pub type Row = Vec<Option<String>>;
/// The outcome of a statement: its rows, or the server's error.
pub type Outcome = Result<Vec<Row>, Rejection>;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rejection {
    pub sqlstate: String,
    /// The error's constraint name, or empty if it has none.
    pub reason: String,
    pub message: String,
}

impl Rejection {
    /// Returns `None` if the error did not come from the server.
    pub fn of(error: &Error) -> Option<Self> {
        error.as_db_error().map(|db| Self {
            sqlstate: db.code().code().to_owned(),
            reason: db.constraint().unwrap_or_default().to_owned(),
            message: db.message().to_owned(),
        })
    }

    pub fn is(&self, (sqlstate, reason): (&str, &str)) -> bool {
        self.sqlstate == sqlstate && self.reason == reason
    }
}

impl std::fmt::Display for Rejection {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} {}: {}", self.sqlstate, self.reason, self.message)
    }
}

/// The reason why a statement failed.
#[derive(Debug)]
pub enum Failure {
    /// The connection was lost, so the statement may or may not have committed.
    Lost,
    /// A transient error such as 40001 or 40P01. The transaction should be retried.
    Again(&'static str),
    /// A cancel, timeout or resource error with this SQLSTATE. It is retried, but only a fault may cause it.
    Interrupted(&'static str),
    /// The function does not exist, which is expected before an extension update.
    Absent,
    /// A non-retryable error, which may or may not be correct.
    Rejected(Rejection),
}

pub struct Session {
    client: Client,
    driver: JoinHandle<()>,
    pub pid: i32,
    /// Prepared statements by their SQL text. Each is prepared on first use.
    statements: Mutex<HashMap<String, Statement>>,
}

impl Session {
    pub async fn open(target: &Target) -> Result<Self> {
        let (client, connection) = target.reach().await?;
        let driver = tokio::spawn(async move {
            // A connection error also fails the client's next call, so it can be ignored here.
            let _ = connection.await;
        });
        let pid = client
            .query_one("SELECT pg_backend_pid()", &[])
            .await?
            .get(0);
        Ok(Self {
            client,
            driver,
            pid,
            statements: Mutex::default(),
        })
    }

    /// Closes the socket without a Terminate message, as the kernel does for a killed client.
    pub fn vanish(self) {
        self.driver.abort();
    }

    /// Runs `sql` as a prepared statement. All its parameters and columns must be text.
    pub async fn send(&self, sql: &str, arguments: &[Option<String>]) -> Result<Vec<Row>, Failure> {
        let arguments: Vec<_> = arguments
            .iter()
            .map(|argument| argument as &(dyn ToSql + Sync))
            .collect();
        let result = async {
            let statement = self.statement(sql, arguments.len()).await?;
            self.client.query(&statement, &arguments).await
        };
        let rows = result.await.map_err(|error| classify(&error))?;
        Ok(rows.iter().map(texts).collect())
    }

    async fn statement(&self, sql: &str, parameters: usize) -> Result<Statement, Error> {
        let statements = || {
            self.statements
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
        };
        if let Some(statement) = statements().get(sql) {
            return Ok(statement.clone());
        }
        let types = vec![Type::TEXT; parameters];
        let statement = self.client.prepare_typed(sql, &types).await?;
        statements().insert(sql.to_owned(), statement.clone());
        Ok(statement)
    }

    pub async fn call(&self, call: &Call) -> Result<CallResult, Failure> {
        let rows = self.send(&call.statement(), &call.arguments()).await?;
        Ok(CallResult::read(&rows))
    }

    pub async fn batch(&self, sql: &str) -> Result<(), Failure> {
        self.client
            .batch_execute(sql)
            .await
            .map_err(|error| classify(&error))
    }

    pub async fn number(&self, sql: &str) -> Result<i64, Failure> {
        let row = self
            .client
            .query_one(sql, &[])
            .await
            .map_err(|error| classify(&error))?;
        Ok(row.get(0))
    }

    pub async fn query(&self, sql: &str) -> Result<Vec<tokio_postgres::Row>, Failure> {
        let rows = self.client.query(sql, &[]).await;
        rows.map_err(|error| classify(&error))
    }
}

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Lost => f.write_str("connection lost"),
            Self::Again(state) | Self::Interrupted(state) => f.write_str(state),
            Self::Absent => f.write_str("no such function"),
            Self::Rejected(rejection) => rejection.fmt(f),
        }
    }
}
impl std::error::Error for Failure {}

/// Converts a row whose columns are all text.
pub fn texts(row: &tokio_postgres::Row) -> Row {
    (0..row.len()).map(|column| row.get(column)).collect()
}

/// Classifies an error by its SQLSTATE and reason code. Only two errors are recognized by their message.
fn classify(error: &Error) -> Failure {
    let Some(rejection) = Rejection::of(error) else {
        return if error.is_closed() || std::error::Error::source(error).is_some() {
            Failure::Lost
        } else {
            Failure::Rejected(Rejection {
                sqlstate: String::new(),
                reason: String::new(),
                message: error.to_string(),
            })
        };
    };
    // A PostgreSQL error, seen on 18.6 even with plain PL/pgSQL. An update can find that the row's previous updater,
    // which is rolling back, is both aborted in the commit log and still listed as running.
    let multixact = "new multixact has more than one updating member";
    // Shares its SQLSTATE with a full lock table, which only a fault may cause.
    let prepared = "maximum number of prepared transactions reached";
    match rejection.sqlstate.as_str() {
        "40001" => Failure::Again("40001"),
        "40P01" => Failure::Again("40P01"),
        "53200" if rejection.message.starts_with(prepared) => {
            Failure::Again("53200 max_prepared_transactions")
        }
        "XX000" if rejection.message.starts_with(multixact) => {
            Failure::Again("XX000 multixact of an update that is just being rolled back")
        }
        "57014" => Failure::Interrupted("57014"),
        "55P03" if rejection.reason.is_empty() => Failure::Interrupted("55P03"),
        "53100" => Failure::Interrupted("53100"),
        "53200" => Failure::Interrupted("53200"),
        // The server terminated the session because of an administrator command, a crash, a restart or a timeout.
        "57P01" | "57P02" | "57P03" | "25P03" | "57P05" => Failure::Lost,
        _ => Failure::Rejected(rejection),
    }
}

fn describe(error: &Error) -> String {
    match Rejection::of(error) {
        Some(rejection) => rejection.to_string(),
        None => error.to_string(),
    }
}
