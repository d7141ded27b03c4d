//! The server that this run was given: its processes are known by its own pid file and by the data folder
//! that they work in, so that no other can be met.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{bail, Context, Result};

/// How long the children of a killed postmaster may take to end.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Server {
    /// With `data` in it.
    pub folder: PathBuf,
    /// Called with the mode of pg_ctl; starts the server where none runs.
    pub restart: PathBuf,
    /// Puts a standby in the server's place.
    pub promote: PathBuf,
    /// With the folders `data` and `wal`, each a small file system that the server's files are on.
    pub disks: Option<PathBuf>,
}

impl Server {
    pub fn postmaster(&self) -> Result<i32> {
        let path = self.folder.join("data/postmaster.pid");
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let first = text.lines().next().unwrap_or_default();
        first.parse().with_context(|| path.display().to_string())
    }

    /// Ends one of this server's processes without a word; false if it is none, or no longer there.
    pub fn kill(&self, pid: i32) -> Result<bool> {
        let data = self.folder.join("data").canonicalize()?;
        match std::fs::read_link(format!("/proc/{pid}/cwd")) {
            Ok(folder) if folder == data => {}
            _ => return Ok(false),
        }
        let ended = Command::new("kill")
            .args(["-9", &pid.to_string()])
            .output()?;
        Ok(ended.status.success())
    }

    pub async fn promote(&self, arguments: Vec<String>) -> Result<()> {
        let program = self.promote.clone();
        let done =
            tokio::task::spawn_blocking(move || Command::new(program).args(arguments).output())
                .await??;
        if !done.status.success() {
            bail!("the failover failed: {done:?}");
        }
        Ok(())
    }

    pub async fn restart(&self, mode: &'static str) -> Result<()> {
        let server = self.clone();
        tokio::task::spawn_blocking(move || {
            let deadline = Instant::now() + PATIENCE;
            loop {
                // Fails for as long as children of the postmaster before hold its memory.
                let done = Command::new(&server.restart).arg(mode).output()?;
                if done.status.success() {
                    return Ok(());
                }
                if Instant::now() > deadline {
                    bail!("the server does not start again: {done:?}");
                }
                std::thread::sleep(Duration::from_millis(100));
            }
        })
        .await?
    }
}
