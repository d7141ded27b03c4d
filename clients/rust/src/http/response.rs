//! Buffers response bodies, up to a limit.

use axum::body::{Body, Bytes, HttpBody};
use futures_util::StreamExt;

use crate::{Detail, Error};

pub(super) async fn read_response(body: Body, limit: usize) -> Result<Bytes, Error> {
    let too_large = || Detail::new(format!("the response body exceeds max_response_bytes ({limit})"));
    read(body, limit)
        .await
        .map_err(|error| Error::ResponseNotStored(Detail::caused("the response stream failed", error)))?
        .ok_or_else(|| Error::ResponseNotStored(too_large()))
}

/// Returns `None` if the body exceeds the limit. Chunks are copied, because a list of one-byte chunks would take many
/// times the limit.
async fn read(body: Body, limit: usize) -> Result<Option<Bytes>, axum::Error> {
    if body.size_hint().lower() > limit as u64 {
        return Ok(None);
    }
    let (mut chunks, mut buffer) = (body.into_data_stream(), Vec::new());
    while let Some(chunk) = chunks.next().await.transpose()? {
        if chunk.len() > limit - buffer.len() {
            return Ok(None);
        }
        buffer.extend_from_slice(&chunk);
        // A stream that is always ready would otherwise keep the thread, and no timeout could end it.
        tokio::task::coop::consume_budget().await;
    }
    Ok(Some(buffer.into()))
}

/// Runs a computation whose time grows with a body, without stalling the executor.
/// Never call this in a transaction: requests that wait for its locks can hold all of these threads.
pub(super) async fn compute<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
    let interrupted = |error| Error::Unavailable(Detail::caused("a background computation was interrupted", error));
    tokio::task::spawn_blocking(work).await.map_err(interrupted)
}
