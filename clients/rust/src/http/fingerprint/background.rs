//! Keeps long computations off the threads that serve requests.

use crate::database::{Detail, Error};

/// Runs `work` in Tokio's blocking pool. Waiting for that pool is safe only because the request has no transaction yet.
/// Otherwise, requests that wait for its locks could occupy every thread of the pool, which would be a deadlock.
pub(super) async fn in_background<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let interrupted = |error| Error::Unavailable(Detail::caused("a background computation was interrupted", error));
    tokio::task::spawn_blocking(work).await.map_err(interrupted)
}
