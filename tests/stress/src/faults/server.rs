//! Controls the server under test. Its processes are identified by its PID file and by their working directory, so that
//! no unrelated process is killed.

use std::path::PathBuf;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

/// How long the children of a killed postmaster may take to exit.
const PATIENCE: Duration = Duration::from_secs(60);

#[derive(Clone, Debug)]
pub struct Server {
    /// The directory that contains the server's `data` directory.
    pub folder: PathBuf,
    /// A program that restarts the server, or starts it if it is down. Its argument is a pg_ctl shutdown mode.
    pub restart: PathBuf,
    /// A program that fails over to a new standby.
    pub promote: PathBuf,
    /// A directory with the small file systems `data` and `wal`, which hold the server's files.
    pub disks: Option<PathBuf>,
}

impl Server {
    pub fn postmaster(&self) -> Result<i32> {
        let path = self.folder.join("data/postmaster.pid");
        let text = std::fs::read_to_string(&path).with_context(|| path.display().to_string())?;
        let first = text.lines().next().unwrap_or_default();
        first.parse().with_context(|| path.display().to_string())
    }

    /// Sends SIGKILL to one of this server's processes. Returns false if `pid` is not one, or has already exited.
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
                // Fails while children of the previous postmaster still hold its shared memory.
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
