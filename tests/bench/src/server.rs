//! Connections to the server under test, and queries for its state.

use std::path::PathBuf;

use anyhow::{Context, Result};
use postgres::{Client, Config, NoTls};

/// The superuser, used for set-up and inspection.
pub const OWNER: &str = "postgres";
/// The role that makes the measured calls. It is unprivileged, apart from its grant.
pub const CALLER: &str = "bench";
/// Like `CALLER`, but with `table_access = spi`.
pub const SPI_CALLER: &str = "bench_spi";
/// Like `CALLER`, but its `search_path` selects the SQL edition.
pub const EDITION_CALLER: &str = "bench_edition";

#[derive(Clone)]
pub struct Server {
    pub host: String,
    pub port: u16,
    pub pgbench: PathBuf,
}

impl Server {
    pub fn session(&self, database: &str, user: &str) -> Result<Client> {
        Config::new()
            .host(&self.host)
            .port(self.port)
            .dbname(database)
            .user(user)
            .application_name("bench")
            .connect(NoTls)
            .with_context(|| format!("cannot connect to {database} as {user}"))
    }

    /// Returns the result of one query, run in a short-lived session so that it does not disturb the measurement.
    pub fn number(&self, database: &str, query: &str) -> Result<i64> {
        number(&mut self.session(database, OWNER)?, query)
    }

    pub fn run(&self, database: &str, commands: &str) -> Result<()> {
        self.session(database, OWNER)?
            .batch_execute(commands)
            .with_context(|| first_line(commands))
    }

    /// Vacuums, analyzes and checkpoints, so that each benchmark starts from the same state.
    pub fn settle(&self, database: &str) -> Result<()> {
        self.run(database, "VACUUM (ANALYZE)")?;
        self.run(database, "CHECKPOINT")
    }

    /// Runs `work` with a reloadable server setting changed, and resets it even if `work` fails.
    pub fn with_setting<T>(
        &self,
        name: &str,
        value: &str,
        work: impl FnOnce() -> Result<T>,
    ) -> Result<T> {
        let alter = |change: String| {
            self.run("postgres", &format!("ALTER SYSTEM {change}"))?;
            self.run("postgres", "SELECT pg_reload_conf()")
        };
        alter(format!("SET {name} = '{value}'"))?;
        let result = work();
        alter(format!("RESET {name}"))?;
        result
    }

    pub fn version(&self) -> Result<String> {
        let row = self
            .session("postgres", OWNER)?
            .query_one("SELECT current_setting('server_version')", &[])?;
        Ok(row.get(0))
    }
}

/// The current WAL insert position, in bytes.
pub const WAL_POSITION: &str = "SELECT pg_wal_lsn_diff(pg_current_wal_insert_lsn(), '0/0')::bigint";
/// One more than the highest completed transaction ID.
pub const NEXT_TRANSACTION: &str = "SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint";

pub fn number(session: &mut Client, query: &str) -> Result<i64> {
    let row = session
        .query_one(query, &[])
        .with_context(|| first_line(query))?;
    Ok(row.get(0))
}

fn first_line(text: &str) -> String {
    text.lines().next().unwrap_or_default().to_owned()
}
