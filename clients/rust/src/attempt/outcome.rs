//! Holds the lease while the handler runs, and then decides and records the outcome.

use std::pin::pin;
use std::time::{Duration, Instant};

use axum::http::StatusCode;
use futures_util::future::{self, Either};
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

use super::CurrentAttempt;
use super::capture::is_cors;
use super::recorder::{Phase, Progress, Recording};
use crate::axum::config::Config;
use crate::axum::event::Observer;
use crate::axum::{RequestOutcome, stored};
use crate::owner::{Failed, Owner, reconnecting, transient_note};
use crate::{Error, sql};

pub(super) const NOT_STARTED: &str = "the handler did not start";

const FIRST_RETRY: Duration = Duration::from_millis(100);
const SLOWEST_RETRY: Duration = Duration::from_secs(5);

/// The owner's ends of a request's channels.
pub(super) struct Reports {
    pub progress: Progress,
    /// Closed if the handler or its response stream has stopped early.
    pub handler: oneshot::Receiver<Recording>,
    /// Closed if the application has responded before the handler, or not at all.
    pub status: oneshot::Receiver<StatusCode>,
    pub observer: Observer,
    /// Dropping this lets the end of the response leave.
    pub recorded: oneshot::Sender<()>,
}

pub(super) async fn record(config: &Config, owner: &Owner, attempt: &CurrentAttempt, reports: Reports) {
    let Reports { progress, handler, status, observer, recorded } = reports;
    // The event if the runtime shuts down first.
    observer.set(RequestOutcome::Unknown);
    let mut recorded = Some(recorded);
    let ((recording, sent), is_unknown) = holding(config, owner, future::join(handler, status)).await;
    let step = match (attempt.withheld(), recording, sent) {
        _ if progress.get() == Phase::NotStarted => Step::Release(NOT_STARTED, RequestOutcome::Failed),
        (Some(status), _, _) => Step::MarkUnknown(format!(
            "the request ended with status {} after an unsettled run, without provider_responded",
            status.as_u16()
        )),
        _ if attempt.is_not_performed() => Step::Release("the handler did nothing", RequestOutcome::Freed),
        (_, Err(_), _) => Step::Fail("the handler stopped without a complete response".into()),
        (_, _, Err(_)) => Step::Fail("the application did not send the handler's response".into()),
        (_, Ok(recording), Ok(sent)) => match failure(config, &recording, sent).await {
            Some(cause) => Step::Fail(cause),
            None => match store_patiently(config, owner, recording, &mut recorded).await {
                Ok(outcome) => Step::Done(outcome),
                Err(Error::TransientStatus(_)) => Step::Fail(transient_note(sent.as_u16())),
                Err(error) => {
                    tracing::error!(error = &error as &dyn std::error::Error, "could not store the response");
                    Step::Fail("the response could not be stored".into())
                }
            },
        },
    };
    observer.set(match step {
        Step::Done(outcome) => outcome,
        _ if is_unknown => RequestOutcome::Unknown,
        Step::Release(note, outcome) if owner.release(note).await => outcome,
        Step::Release(..) => RequestOutcome::Unknown,
        Step::Fail(note) => owner.fail(&note).await.into_outcome(),
        Step::MarkUnknown(note) => {
            let _ = owner.mark_unknown(&note).await;
            RequestOutcome::Unknown
        }
    });
    // The event precedes the end of the response.
    drop((observer, recorded));
}

/// What remains to be done with the key when the request has ended. The text is the note for its history.
enum Step {
    Done(RequestOutcome),
    Release(&'static str, RequestOutcome),
    Fail(String),
    MarkUnknown(String),
}

impl Failed {
    fn into_outcome(self) -> RequestOutcome {
        match self {
            Self::Released => RequestOutcome::Failed,
            Self::Unknown => RequestOutcome::Unknown,
        }
    }
}

/// Renews the lease until `attempt_timeout`, and also returns whether it has then made the key unknown. Mere expiry
/// would let a repeatable handler run twice concurrently.
async fn holding<T>(config: &Config, owner: &Owner, request: impl Future<Output = T>) -> (T, bool) {
    let mut request = pin!(request);
    if let Ok(ended) = owner.renewing(timeout(config.attempt_timeout, &mut request)).await {
        return (ended, false);
    }
    owner.lease.lose();
    let mark = pin!(async {
        loop {
            match owner.mark_unknown("the handler exceeded attempt_timeout").await {
                Err(Error::Unavailable(_)) => sleep(FIRST_RETRY * 10).await,
                result => return result.is_ok(),
            }
        }
    });
    match future::select(request, mark).await {
        Either::Left((ended, _)) => (ended, false),
        Either::Right((is_unknown, request)) => (request.await, is_unknown),
    }
}

/// Returns why the response is not an outcome. `sent` differs from its status if middleware has replaced it.
async fn failure(config: &Config, recording: &Recording, sent: StatusCode) -> Option<String> {
    let (returned, sent) = (recording.head.status.as_u16(), sent.as_u16());
    if let Some(status) = [returned, sent].into_iter().find(|status| matches!(status, 408 | 500..)) {
        Some(format!("the request ended with status {status}"))
    } else if sent >= 300 && sent / 100 > returned / 100 {
        // Middleware can also report a failed commit by redirecting to an error page.
        Some(format!("middleware replaced status {returned} with {sent}"))
    } else if config.is_failure(&recording.head, &recording.body).await {
        Some(format!("is_failure rejected a response with status {returned}"))
    } else {
        None
    }
}

/// After a temporary failure, lets the response leave, and continues trying for `attempt_timeout`.
async fn store_patiently(
    config: &Config,
    owner: &Owner,
    mut recording: Recording,
    recorded: &mut Option<oneshot::Sender<()>>,
) -> Result<RequestOutcome, Error> {
    // They depend on the origin of each request.
    for name in recording.head.headers.keys().filter(|name| is_cors(name)).cloned().collect::<Vec<_>>() {
        recording.head.headers.remove(name);
    }
    let (start, mut pause) = (Instant::now(), FIRST_RETRY);
    loop {
        match store(config, owner, &recording).await {
            Err(Error::Unavailable(cause)) if start.elapsed() < config.attempt_timeout && !owner.pool.is_closed() => {
                if recorded.take().is_some() {
                    tracing::warn!(?cause, "could not store the response yet");
                }
            }
            result => return result,
        }
        sleep(pause).await;
        pause = SLOWEST_RETRY.min(pause * 2);
    }
}

async fn store(config: &Config, owner: &Owner, recording: &Recording) -> Result<RequestOutcome, Error> {
    let status = recording.head.status;
    if let Some(failed) = owner.fail_if_transient(status.as_u16()).await? {
        return Ok(failed.into_outcome());
    }
    if config.store_body && recording.is_whole {
        match complete(owner, sql::encode_response(&stored::completion(&recording.head, &recording.body))?).await {
            // The response exceeds the contract's size limit.
            Err(Error::InvalidArgument(_)) => {}
            result => return result,
        }
    }
    if owner.is_legacy() && status.is_client_error() {
        let check = || async {
            let mut connection = owner.pool.acquire().await?;
            stored::check_status(&mut connection, &owner.key, Some(&owner.token), status.as_u16()).await
        };
        reconnecting(&owner.pool, check).await?;
    }
    complete(owner, sql::encode_response(&stored::marker(status.as_u16()))?).await
}

async fn complete(owner: &Owner, completion: crate::Completion<String>) -> Result<RequestOutcome, Error> {
    owner.run(|| sql::finish(&owner.key, "state", &completion, Some(&owner.token))).await?;
    owner.running.set_open(false);
    Ok(RequestOutcome::Executed)
}
