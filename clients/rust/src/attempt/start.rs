//! Attempt mode: the key is claimed in a committed attempt, and the handler runs unchanged.
//!
//! Three parties take part in a request. The layer runs the handler and records its response. `CaptureLayer` keeps the
//! request running after a disconnect, and reports the status that the application has finally sent. A task owns the
//! attempt in the database and waits for both; if either is dropped, the task sees a closed channel.

mod capture;
mod claim;
mod current;
mod outcome;
mod pool;
mod recorder;
mod recover;
mod resolve;
mod verdict;

use std::sync::Arc;

use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use sqlx::Row;
use tokio::sync::oneshot;
use tracing::Instrument;

pub(super) use self::capture::Captured;
use self::capture::Ticket;
pub use self::capture::{Capture, CaptureLayer};
use self::claim::Claim;
pub use self::current::CurrentAttempt;
use self::outcome::Reports;
pub(super) use self::pool::AttemptPool;
use self::recorder::{Phase, Progress, Run};
pub use self::recover::{RecoveryCounts, RecoveryOptions, recover_attempts};
pub use self::resolve::{Resolution, resolve_attempt};
pub use self::verdict::{Recovered, UnsettledAttempt, Verdict};
use super::config::Config;
use super::event::Observer;
use super::identity::{self, IGNORED_KEY, Identity};
use super::upload::Upload;
use super::{RequestOutcome, stored};
use crate::{Detail, Error, Key};

/// Claims the request's key, if it has one. An error is the response to send instead of running the handler.
pub(super) async fn start(config: &Arc<Config>, request: &mut Parts, upload: &Upload) -> Result<Option<Run>, Response> {
    let observer = Observer::new(config);
    match identity::identify(config, request, upload, &observer).await? {
        Identity::NoKey => Ok(None),
        Identity::Ignored => {
            config.warn(request.extensions.get(), IGNORED_KEY);
            Ok(None)
        }
        Identity::Keyed(key, fingerprint) => {
            let result = match claim_key(config, request, key, fingerprint, &observer).await {
                Ok(Ok(run)) => return Ok(Some(run)),
                Ok(Err(replay)) => Ok(replay),
                Err(error) => Err(error),
            };
            observer.set(RequestOutcome::of_retry(result.as_ref()));
            Err(result.into_response())
        }
    }
}

async fn claim_key(
    config: &Arc<Config>,
    request: &mut Parts,
    key: Key,
    fingerprint: String,
    observer: &Observer,
) -> Result<Result<Run, Response>, Error> {
    let captured = request.extensions.get::<Captured>().ok_or_else(|| {
        Error::configuration("Mode::Attempt requires CaptureLayer; add it to the router as the outermost layer")
    })?;
    let (claim_sender, claim) = oneshot::channel();
    let ((handler_sender, handler), (status_sender, status)) = (oneshot::channel(), oneshot::channel());
    let ((recorded_sender, recorded), progress) = (oneshot::channel(), Progress::default());
    let started = Arc::default();
    captured.register(Ticket {
        progress: progress.clone(),
        attempt: Arc::clone(&started),
        status: status_sender,
        recorded,
    });

    let reports =
        Reports { progress: progress.clone(), handler, status, observer: observer.clone(), recorded: recorded_sender };
    let owner = claim::owner(config, key);
    tokio::spawn(claim::own(Arc::clone(config), owner, fingerprint, claim_sender, reports).in_current_span());
    let interrupted = |error| Error::Unavailable(Detail::caused("the claim of the key was interrupted", error));
    match claim.await.map_err(interrupted)?? {
        Claim::Acquired(attempt) => {
            request.extensions.insert(attempt.clone());
            started.get_or_init(|| attempt.clone());
            progress.set(Phase::Running);
            Ok(Ok(Run::new(config, attempt, progress, handler_sender)))
        }
        Claim::Finished(row) if row.try_get::<Option<&str>, _>("response")?.is_none() => {
            Err(Error::Gone(Detail::new("the request has ended, and its response was not stored")))
        }
        Claim::Finished(row) => stored::replay(row, &request.headers, config.max_response_bytes).await.map(Err),
    }
}
