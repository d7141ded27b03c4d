//! Faults that are injected into the server and its tables while clients make calls.

mod ddl;
mod inject;
mod limits;
mod processes;
mod replace;
mod run;
mod server;

use std::fmt::{Display, Formatter};
use std::str::FromStr;

use anyhow::{Result, anyhow};
use clap::ValueEnum;

use crate::edition::Edition;

pub use self::inject::{Scene, inject};
pub use self::run::{FAULT, Options, run};
pub use self::server::Server;

#[derive(Clone, Copy, PartialEq, Eq, Debug, ValueEnum)]
pub enum Fault {
    /// Clients drop their connections during a call or a commit.
    Vanish,
    /// kill -9 of a backend, which makes the server terminate all sessions and recover.
    Kill,
    /// kill -9 of the postmaster, followed by a restart.
    Crash,
    /// An immediate shutdown, followed by a restart.
    Stop,
    /// pg_cancel_backend on clients.
    Cancel,
    /// pg_terminate_backend on clients.
    Terminate,
    /// A server-wide statement, lock or idle-in-transaction timeout of 2 ms.
    Timeouts,
    /// All connection slots are in use.
    Connections,
    /// The lock table is full.
    Locks,
    /// The server restarts between PREPARE TRANSACTION and COMMIT PREPARED.
    Prepared,
    /// Records are purged, and leave tombstones.
    Purge,
    /// REINDEX TABLE CONCURRENTLY.
    Reindex,
    /// VACUUM FULL.
    Rewrite,
    /// A trigger is created and dropped.
    Triggers,
    /// A column is added and dropped.
    Columns,
    /// The data or WAL disk is full.
    Disk,
    /// The server stops abruptly, and its standby is promoted.
    Promote,
    /// The synchronous standby misses a commit, the client retries, and then the standby is promoted.
    Unreplicated,
    /// The library is replaced, and the extension updated from version 0.9.0; or the SQL edition is rerun.
    Update,
}

impl Fault {
    pub fn name(self) -> &'static str {
        match self {
            Self::Vanish => "vanish",
            Self::Kill => "kill",
            Self::Crash => "crash",
            Self::Stop => "stop",
            Self::Cancel => "cancel",
            Self::Terminate => "terminate",
            Self::Timeouts => "timeouts",
            Self::Connections => "connections",
            Self::Locks => "locks",
            Self::Prepared => "prepared",
            Self::Purge => "purge",
            Self::Reindex => "reindex",
            Self::Rewrite => "rewrite",
            Self::Triggers => "triggers",
            Self::Columns => "columns",
            Self::Disk => "disk",
            Self::Promote => "promote",
            Self::Unreplicated => "unreplicated",
            Self::Update => "update",
        }
    }

    /// The SQLSTATEs that this fault may cause for clients, in addition to a lost connection.
    fn sqlstates(self) -> &'static [&'static str] {
        match self {
            Self::Cancel => &["57014", "25P02"],
            Self::Timeouts => &["57014", "55P03", "25P02"],
            Self::Locks => &["53200"],
            Self::Disk => &["53100"],
            // A unique index that is being rebuilt may detect a conflict before the primary key does.
            Self::Reindex | Self::Purge => &["40001"],
            _ => &[],
        }
    }
}

/// The faults of a run, parsed from `all`, `none` or a comma-separated list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Faults(Vec<Fault>);

impl Faults {
    pub fn new(faults: &[Fault]) -> Self {
        Self(faults.to_vec())
    }

    /// Removes `Unreplicated` for the SQL edition, whose replays do not wait for standbys.
    pub fn supported_by(mut self, edition: Edition) -> Self {
        self.0
            .retain(|&fault| edition == Edition::Extension || fault != Fault::Unreplicated);
        self
    }

    pub fn contains(&self, fault: Fault) -> bool {
        self.0.contains(&fault)
    }

    pub fn iter(&self) -> impl Iterator<Item = Fault> + '_ {
        self.0.iter().copied()
    }

    pub fn explain(&self, sqlstate: &str) -> bool {
        self.iter()
            .any(|fault| fault.sqlstates().contains(&sqlstate))
    }
}

/// Uses the format that `from_str` parses.
impl Display for Faults {
    fn fmt(&self, f: &mut Formatter<'_>) -> std::fmt::Result {
        match self.0.len() {
            0 => f.write_str("none"),
            n if n == Fault::value_variants().len() => f.write_str("all"),
            _ => f.write_str(&names(&self.0)),
        }
    }
}

impl FromStr for Faults {
    type Err = anyhow::Error;

    fn from_str(text: &str) -> Result<Self> {
        match text {
            "all" => Ok(Self::new(Fault::value_variants())),
            "none" => Ok(Self::new(&[])),
            _ => text
                .split(',')
                .map(|name| {
                    Fault::from_str(name, false).map_err(|_| {
                        anyhow!(
                            "no fault '{name}'; choose all, none or of {}",
                            names(Fault::value_variants())
                        )
                    })
                })
                .collect::<Result<_>>()
                .map(Self),
        }
    }
}

fn names(faults: &[Fault]) -> String {
    let names: Vec<_> = faults.iter().map(|fault| fault.name()).collect();
    names.join(",")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_chosen_by_name() -> Result<()> {
        for text in ["none", "all", "kill", "kill,cancel"] {
            assert_eq!(text.parse::<Faults>()?.to_string(), text);
        }
        assert_eq!(
            names(Fault::value_variants()).parse::<Faults>()?,
            "all".parse()?
        );
        for wrong in ["", "kill,typo", "kill,", "all,kill"] {
            assert!(wrong.parse::<Faults>().is_err(), "{wrong}");
        }
        Ok(())
    }
}
