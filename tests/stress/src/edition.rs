//! The edition under test, and how to install it.

use anyhow::{Context, Result};
use clap::ValueEnum;

/// Relative to the repository root, where the harness runs this program.
const SQL_EDITION: &str = "sql/hosted/idempotency.sql";

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Edition {
    Extension,
    /// The SQL edition for managed servers.
    Sql,
}

impl Edition {
    /// The statements that install it into schema `public`. `version` is empty or a clause of CREATE EXTENSION.
    pub fn install_script(self, version: &str) -> Result<String> {
        let script = match self {
            Self::Extension => format!("CREATE EXTENSION IF NOT EXISTS idempotency {version}"),
            Self::Sql => std::fs::read_to_string(SQL_EDITION).context(SQL_EDITION)?,
        };
        Ok(format!(
            "SET client_min_messages = warning; SET search_path = public;\n{script}"
        ))
    }

    /// The statements that create the workload's tables and functions.
    pub fn workload_script(self) -> &'static str {
        match self {
            Self::Extension => concat!(include_str!("effects.sql"), include_str!("extension.sql")),
            Self::Sql => concat!(include_str!("effects.sql"), include_str!("sql_edition.sql")),
        }
    }
}
