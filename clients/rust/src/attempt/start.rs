//! Begins a request in attempt mode: claims its key and connects the three parties, or replays its response.

use std::sync::Arc;

use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use sqlx::Row;
use tokio::sync::oneshot;
use tracing::Instrument;

use super::capture_layer::{Captured, Channels};
use super::claim::{self, Claim};
use super::finish::Reports;
use super::recorder::{Phase, Progress, Run};
use crate::core::lease::Worker;
use crate::database::{Detail, Error, Key, Mistake, close_lost_connections};
use crate::http::identity::{self, IGNORED_KEY, Identity};
use crate::http::{Config, InnerLayers, Observer, RequestOutcome, Upload, problem, stored};

/// Claims the request's key, if it has one. An error is the response to send instead of running the handler.
pub(crate) async fn start(config: &Arc<Config>, request: &mut Parts, upload: &Upload) -> Result<Option<Run>, Response> {
    let observer = Observer::new(config, &InnerLayers::of(request));
    match identity::identify(config, request, upload, &observer).await? {
        Identity::NoKey => Ok(None),
        Identity::Ignored => {
            config.warn(request.extensions.get(), Mistake::SCOPE, IGNORED_KEY);
            Ok(None)
        }
        Identity::Keyed(key, fingerprint) => {
            let result = match claim_key(config, request, key, fingerprint, &observer).await {
                Ok(Ok(run)) => return Ok(Some(run)),
                Ok(Err(replay)) => Ok(replay),
                Err(error) => Err(error),
            };
            observer.set(RequestOutcome::from_retry(result.as_ref()));
            Err(result.into_response())
        }
    }
}

/// Spawns the task that claims the key, connects it to `CaptureLayer`, and waits for the claim. The inner result is the
/// `Run` if the key was acquired, and otherwise the response to send instead of running the handler.
async fn claim_key(
    config: &Arc<Config>,
    request: &mut Parts,
    mut key: Key,
    fingerprint: String,
    observer: &Observer,
) -> Result<Result<Run, Response>, Error> {
    let missing = "Mode::Attempt requires CaptureLayer; add it to the router as the outermost layer";
    let captured = request.extensions.get::<Captured>().ok_or_else(|| Mistake::ROUTE_SETUP.error(missing))?;
    let (claim_sender, claim) = oneshot::channel();
    let ((handler_sender, handler), (status_sender, status)) = (oneshot::channel(), oneshot::channel());
    let ((recorded_sender, recorded), progress) = (oneshot::channel(), Arc::new(Progress::default()));
    captured.register(Channels { progress: progress.clone(), status: status_sender, recorded });

    let reports = Reports {
        progress: progress.clone(),
        handler,
        status,
        inner: InnerLayers::of(request),
        observer: observer.clone(),
        recorded: recorded_sender,
    };
    key.options.scope_setting.clone_from(&config.scope_setting);
    let pool = config.attempt_pool.clone().unwrap_or_else(|| config.derived_pool.get(&config.pool));
    // Created before the task is spawned, so that `drain_attempts` cannot miss the run.
    let worker = Worker::new(pool, key, uuid::Uuid::new_v4().to_string(), /* autocommit */ true);
    tokio::spawn(claim::run_worker(Arc::clone(config), worker, fingerprint, claim_sender, reports).in_current_span());
    let interrupted = |error| Error::Unavailable(Detail::caused("the claim of the key was interrupted", error));
    match claim.await.map_err(interrupted)?? {
        Claim::Acquired(attempt) => {
            // After a restart of the database, the handler would otherwise fail, and leave the key unknown.
            close_lost_connections(&config.pool).await;
            request.extensions.insert(attempt.clone());
            progress.attempt.get_or_init(|| attempt.clone());
            progress.set(Phase::Running);
            Ok(Ok(Run { config: Arc::clone(config), attempt, progress, report: Some(handler_sender) }))
        }
        Claim::FinalUnknown => Ok(Err(problem::final_unknown())),
        Claim::Finished(row) if row.try_get::<Option<&str>, _>("response")?.is_none() => {
            Err(Error::Gone(Detail::new("the request has ended, and its response was not stored")))
        }
        Claim::Finished(row) => stored::replay(row, &request.headers, config.max_response_bytes).await.map(Err),
    }
}
