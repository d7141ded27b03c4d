//! Copies the handler's response as it passes to the client.

use std::future::poll_fn;
use std::mem;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Poll, ready};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{HeaderMap, response};
use axum::response::{IntoResponse, Response};
use futures_util::FutureExt;
use http_body::{Frame, SizeHint};
use tokio::sync::oneshot;
use tracing::Instrument;

use super::current::CurrentAttempt;
use crate::database::Error;
use crate::http::Config;
use crate::http::response::content_length;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Phase {
    #[default]
    NotStarted,
    Running,
    /// The handler has returned, but its response body has not ended.
    Streaming,
    Stopped,
}

#[derive(Default)]
pub(super) struct Progress {
    phase: Mutex<Phase>,
    /// Set when the handler starts.
    pub attempt: OnceLock<CurrentAttempt>,
}

impl Progress {
    pub fn get(&self) -> Phase {
        *self.phase.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn set(&self, phase: Phase) {
        *self.phase.lock().unwrap_or_else(PoisonError::into_inner) = phase;
    }
}

/// The response of a handler that has ended.
pub(super) struct Recording {
    pub head: response::Parts,
    pub body: Bytes,
    /// False if the body was cut off at `max_response_bytes`.
    pub is_whole: bool,
}

/// A run of the handler. Dropping it reports that the handler has stopped without a complete response.
pub(crate) struct Run {
    pub(super) config: Arc<Config>,
    pub(super) attempt: CurrentAttempt,
    pub(super) progress: Arc<Progress>,
    pub(super) report: Option<oneshot::Sender<Recording>>,
}

impl Run {
    /// Returns an equal response, whose body is recorded as it is read, unless the response must be withheld.
    pub fn record(self, response: Response) -> Response {
        if self.attempt.withhold(response.status()) {
            return Error::outcome_unknown().into_response();
        }
        self.progress.set(Phase::Streaming);
        let (head, body) = response.into_parts();
        let remaining = announced_length(&head.headers, &body);
        let copy = Partial { run: self, head: head.clone(), bytes: Vec::new(), is_whole: true, remaining };
        let mut recorder = Recorder { body, copy: Some(copy), first: None };
        // The server does not read an empty body.
        if recorder.body.is_end_stream() || remaining == Some(0) {
            recorder.finish();
        } else if recorder.body.size_hint().exact().is_some() {
            // A body in memory ends here, so that it is stored before its status leaves.
            recorder.first = poll_fn(|context| Pin::new(&mut recorder).poll_frame(context)).now_or_never().flatten();
        }
        Response::from_parts(head, Body::new(recorder))
    }
}

impl Drop for Run {
    fn drop(&mut self) {
        self.progress.set(Phase::Stopped);
    }
}

/// Returns the body's exact size or Content-Length, if known. The server stops reading a body when it has sent this
/// many bytes.
pub(super) fn announced_length(headers: &HeaderMap, body: &Body) -> Option<u64> {
    body.size_hint().exact().or_else(|| content_length(headers))
}

/// The copy of a response whose body has not ended. Dropping it reports that the response is incomplete.
struct Partial {
    run: Run,
    head: response::Parts,
    bytes: Vec<u8>,
    is_whole: bool,
    remaining: Option<u64>,
}

/// A response body that copies its data as it is read.
struct Recorder {
    body: Body,
    /// `None` once the body has ended or failed.
    copy: Option<Partial>,
    /// A frame that was read in advance.
    first: Option<Result<Frame<Bytes>, axum::BoxError>>,
}

impl Recorder {
    /// Sends the copy to the attempt's task, at most once.
    fn finish(&mut self) {
        if let Some(Partial { mut run, head, bytes, is_whole, .. }) = self.copy.take()
            && let Some(report) = run.report.take()
        {
            let _ = report.send(Recording { head, body: bytes.into(), is_whole });
        }
    }

    /// Reads a body that has no reader any more, as long as it can be stored.
    async fn drain(&mut self) {
        while let Some(copy) = &self.copy {
            if !copy.is_whole {
                return self.finish();
            }
            poll_fn(|context| Pin::new(&mut *self).poll_frame(context)).await;
            tokio::task::coop::consume_budget().await;
        }
    }
}

impl HttpBody for Recorder {
    type Data = Bytes;
    type Error = axum::BoxError;

    /// Forwards a frame and copies its data. Discards the copy if the body fails or is shorter than announced.
    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        if let Some(frame) = self.first.take() {
            return Poll::Ready(Some(frame));
        }
        // A panic in the stream drops the copy.
        let copy = self.copy.take();
        let polled = Pin::new(&mut self.body).poll_frame(context);
        self.copy = copy;
        let frame = ready!(polled);
        let is_last = self.body.is_end_stream();
        match (frame.as_ref().map(|frame| frame.as_ref().map(Frame::data_ref)), &mut self.copy) {
            (Some(Ok(Some(data))), Some(copy)) => {
                let space = copy.run.config.max_response_bytes - copy.bytes.len();
                copy.bytes.extend_from_slice(&data[..space.min(data.len())]);
                copy.is_whole &= data.len() <= space;
                copy.remaining = copy.remaining.map(|remaining| remaining.saturating_sub(data.len() as u64));
                if is_last || copy.remaining == Some(0) {
                    self.finish();
                }
            }
            (Some(Err(_)), _) | (_, Some(Partial { remaining: Some(1..), .. })) => self.copy = None,
            _ => self.finish(),
        }
        Poll::Ready(frame.map(|frame| frame.map_err(axum::Error::into_inner)))
    }

    fn is_end_stream(&self) -> bool {
        self.first.is_none() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let first = self.first.as_ref().and_then(|frame| frame.as_ref().ok()?.data_ref()).map(Bytes::len);
        match (first, self.body.size_hint()) {
            (None, hint) => hint,
            (Some(first), hint) => {
                hint.exact().map_or_else(SizeHint::new, |rest| SizeHint::with_exact(rest + first as u64))
            }
        }
    }
}

impl Drop for Recorder {
    /// Reads the rest of the body in a task, so that it is stored even if the client has disconnected or middleware has
    /// replaced it.
    fn drop(&mut self) {
        if let (Some(copy), Ok(runtime)) = (self.copy.take(), tokio::runtime::Handle::try_current()) {
            let (limit, body) = (copy.run.config.attempt_timeout, mem::take(&mut self.body));
            let drain = async move {
                let mut recorder = Self { body, copy: Some(copy), first: None };
                let _ = tokio::time::timeout(limit, recorder.drain()).await;
                // Otherwise, dropping this recorder after a timeout would spawn another task.
                recorder.copy = None;
            };
            runtime.spawn(drain.in_current_span());
        }
    }
}
