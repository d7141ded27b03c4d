//! The outer part of attempt mode: survives a disconnect, and delays the end of a response until it is recorded.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Request, StatusCode};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use http_body::{Frame, SizeHint};
use tokio::sync::oneshot;
use tower_service::Service;
use tracing::Instrument;

use super::recorder::{Phase, Progress, announced_length};
use crate::database::Error;
use crate::http::response::ends_early;
use crate::http::stored::is_cors;

/// How long the end of a response waits for a database that does not respond.
const MAX_DELAY: Duration = Duration::from_secs(10);

/// Completes [attempt mode](crate::axum::Mode::Attempt). Add it to the router as the outermost layer.
///
/// Once a request has claimed its key, this layer keeps everything inside it running if the client disconnects. It lets
/// the response be stored only after all middleware has accepted it, as by committing a transaction. Other requests
/// pass through unchanged. Without it, a request with a key gets status 500 before its handler runs.
///
/// It also keeps a handler running that has extracted [`Keyed`](crate::axum::Keyed).
///
/// ```
/// # use axum::{Router, routing::post};
/// # use pg_idempotency::axum::{CaptureLayer, IdempotencyLayer, Mode};
/// # async fn pay() {}
/// fn routes(layer: IdempotencyLayer) -> Router {
///     Router::new().route("/payments", post(pay)).route_layer(layer.mode(Mode::Attempt)).layer(CaptureLayer)
/// }
/// ```
#[derive(Clone, Copy, Debug, Default)]
pub struct CaptureLayer;

impl<S> tower_layer::Layer<S> for CaptureLayer {
    type Service = Capture<S>;

    fn layer(&self, inner: S) -> Capture<S> {
        Capture(inner)
    }
}

/// The service that [`CaptureLayer`] creates.
#[derive(Clone, Debug)]
pub struct Capture<S>(S);

/// This layer's ends of a request's channels.
pub(super) struct Channels {
    pub progress: Arc<Progress>,
    pub status: oneshot::Sender<StatusCode>,
    pub recorded: oneshot::Receiver<()>,
}

/// The extension through which a claim finds this layer.
#[derive(Clone)]
pub(crate) struct Captured(Weak<Mutex<Option<Channels>>>);

impl Captured {
    /// Passes a claim's channels to the layer, replacing those of an earlier run of the handler. Drops them if the
    /// application has already responded.
    pub(super) fn register(&self, channels: Channels) {
        if let Some(slot) = self.0.upgrade() {
            *lock(&slot) = Some(channels);
        }
    }

    /// Keeps a request running after a disconnect, for a handler that calls `attempt` itself.
    pub fn persist(&self) {
        if let Some(slot) = self.0.upgrade() {
            // `Running` is what keeps the request alive. No task records this response, so the channels are closed.
            let progress = Arc::new(Progress::default());
            progress.set(Phase::Running);
            lock(&slot).get_or_insert(Channels {
                progress,
                status: oneshot::channel().0,
                recorded: oneshot::channel().1,
            });
        }
    }
}

fn lock(slot: &Mutex<Option<Channels>>) -> MutexGuard<'_, Option<Channels>> {
    slot.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<S, B> Service<Request<B>> for Capture<S>
where
    S: Service<Request<B>, Response: IntoResponse, Error: Send + 'static, Future: Send + 'static>,
{
    type Response = Response;
    type Error = S::Error;
    type Future = BoxFuture<'static, Result<Response, S::Error>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), S::Error>> {
        self.0.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<B>) -> Self::Future {
        let slot = Arc::default();
        let captured = Captured(Arc::downgrade(&slot));
        // If these layers are nested, the outermost one applies.
        request.extensions_mut().get_or_insert(captured.clone());
        let inner = self.0.call(request);
        let future = async move {
            let response = inner.await?.into_response();
            let channels = lock(&slot).take();
            Ok(match channels {
                Some(channels) => confirm(channels, response).await,
                None => response,
            })
        };
        let mut request = Persistent { future: Some(future.boxed()), captured };
        poll_fn(move |context| request.poll(context)).boxed()
    }
}

/// The request's future. Moves to a task of its own if it is dropped after a claim. Other requests stay cancelable, and
/// pay for no task.
struct Persistent<T: Send + 'static> {
    future: Option<BoxFuture<'static, T>>,
    captured: Captured,
}

impl<T: Send> Persistent<T> {
    fn poll(&mut self, context: &mut Context<'_>) -> Poll<T> {
        // Taken out, so that a future that has panicked is not resumed.
        let Some(mut future) = self.future.take() else { return Poll::Pending };
        let polled = future.poll_unpin(context);
        self.future = polled.is_pending().then_some(future);
        polled
    }
}

impl<T: Send> Drop for Persistent<T> {
    /// Spawns the rest of the request if its handler has started, so that a disconnect does not cancel it.
    fn drop(&mut self) {
        let has_started = |slot: Arc<_>| lock(&slot).as_ref().is_some_and(|it| it.progress.get() != Phase::NotStarted);
        if self.captured.0.upgrade().is_some_and(has_started)
            && let (Some(future), Ok(runtime)) = (self.future.take(), tokio::runtime::Handle::try_current())
        {
            runtime.spawn(future.map(drop).in_current_span());
        }
    }
}

/// Reports the final status to the attempt's task, and delays the end of the response until the outcome is recorded, so
/// that an immediate retry is a replay.
async fn confirm(Channels { progress, status, recorded }: Channels, mut response: Response) -> Response {
    // Middleware can turn the handler's error into a 4xx response.
    if progress.attempt.get().is_some_and(|attempt| attempt.withhold(response.status())) {
        let withheld = std::mem::replace(&mut response, Error::outcome_unknown().into_response());
        let cors = withheld.headers().iter().filter(|(name, _)| is_cors(name));
        response.headers_mut().extend(cors.map(|(name, value)| (name.clone(), value.clone())));
    }
    if matches!(progress.get(), Phase::NotStarted | Phase::Running) {
        return response;
    }
    // The recorder detects a short stream. A body in memory is judged here, after middleware could correct its length.
    // For an empty body, the server does that.
    match response.body().size_hint().exact() {
        Some(size) if size > 0 && ends_early(response.status(), response.headers(), size) => drop(status),
        _ => _ = status.send(response.status()),
    }
    let recorded = async { drop(tokio::time::timeout(MAX_DELAY, recorded).await) }.boxed();
    let remaining = announced_length(response.headers(), response.body());
    if progress.get() == Phase::Stopped {
        recorded.await;
        return response;
    }
    response.map(|body| Body::new(Delayed { body, remaining, progress, recorded: Some(recorded), last: None }))
}

type Polled = Option<Result<Frame<Bytes>, axum::BoxError>>;

/// A body that waits for `recorded` before the frame that ends it.
struct Delayed {
    body: Body,
    remaining: Option<u64>,
    progress: Arc<Progress>,
    recorded: Option<BoxFuture<'static, ()>>,
    last: Option<Polled>,
}

impl HttpBody for Delayed {
    type Data = Bytes;
    type Error = axum::BoxError;

    /// Forwards each frame, but keeps one that may be the last in `last` until the outcome is recorded.
    fn poll_frame(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Polled> {
        if self.last.is_none() {
            let frame = ready!(Pin::new(&mut self.body).poll_frame(context));
            let frame = frame.map(|frame| frame.map_err(axum::Error::into_inner));
            let length = frame.as_ref().and_then(|frame| Some(frame.as_ref().ok()?.data_ref()?.len() as u64));
            self.remaining = self.remaining.map(|remaining| remaining.saturating_sub(length.unwrap_or(0)));
            // Middleware may produce more output after it has read the handler's body; waiting early does no harm.
            let is_last = length.is_none() || self.remaining == Some(0) || self.progress.get() == Phase::Stopped;
            if !is_last {
                return Poll::Ready(frame);
            }
            self.last = Some(frame);
        }
        if let Some(recorded) = &mut self.recorded {
            ready!(recorded.poll_unpin(context));
            self.recorded = None;
        }
        Poll::Ready(self.last.take().flatten())
    }

    fn is_end_stream(&self) -> bool {
        self.last.is_none() && self.recorded.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        self.remaining.map_or_else(SizeHint::new, |_| self.body.size_hint())
    }
}
