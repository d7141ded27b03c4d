//! The event that `on_outcome` receives.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError, Weak};

use axum::http::StatusCode;
use axum::response::Response;
use tracing::Span;

use super::Mode;
use super::config::Config;
use super::stored::Marker;
use crate::{Error, Key};

/// What happened to a request with a key; see [`on_outcome`](super::IdempotencyLayer::on_outcome).
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct OutcomeEvent {
    /// How the request ended.
    pub outcome: RequestOutcome,
    /// The route's operation.
    pub operation: String,
    /// `None` if the scope or the key is invalid.
    pub scope: Option<String>,
    /// `None` if the scope or the key is invalid. The client chooses it, so never use it as a metric's label.
    pub key: Option<String>,
    /// [`Mode::Transaction`] for a layer without a mode.
    pub mode: Mode,
}

/// How a request with a key ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum RequestOutcome {
    /// The handler ran, and the key is completed.
    Executed,
    /// A stored response was sent.
    Replayed,
    /// Status 409: another request holds the key.
    InProgress,
    /// Status 422: the key was used for another request.
    Mismatch,
    /// Status 410: the key was canceled, or its response is not stored.
    Gone,
    /// The request left the key `unknown`, could not record its outcome, or got status 409 `outcome_unknown`.
    Unknown,
    /// The handler ran without effect: it called `not_performed`, or rolled back with a status below 500.
    Freed,
    /// Another failure that a retry may resolve: a rollback after a 5xx response, a panic or a disconnect, a failed run
    /// of a repeatable route, or an unavailable database.
    Failed,
    /// The layer rejected the request before it reserved the key, as for a malformed key or an oversized body.
    Rejected,
}

impl RequestOutcome {
    /// Returns the name that the packages of all languages use, such as `in_progress`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Executed => "executed",
            Self::Replayed => "replayed",
            Self::InProgress => "in_progress",
            Self::Mismatch => "mismatch",
            Self::Gone => "gone",
            Self::Unknown => "unknown",
            Self::Freed => "freed",
            Self::Failed => "failed",
            Self::Rejected => "rejected",
        }
    }

    /// For a request whose key was not reserved: its replay, or the error that prevented both.
    pub(super) fn of_retry(result: Result<&Response, &Error>) -> Self {
        match result {
            Ok(replay) if replay.extensions().get::<Marker>().is_some() => Self::Gone,
            Ok(_) => Self::Replayed,
            Err(Error::InProgress(_)) => Self::InProgress,
            Err(Error::RequestMismatch(_)) => Self::Mismatch,
            Err(Error::Gone(_) | Error::Abandoned(_)) => Self::Gone,
            Err(Error::OutcomeUnknown(_)) => Self::Unknown,
            Err(error) => Self::of_rejection(error.http_status()),
        }
    }

    pub(super) fn of_rejection(status: u16) -> Self {
        if status < 500 { Self::Rejected } else { Self::Failed }
    }
}

/// Collects a request's event. Dropping the last clone calls `on_outcome`, so it is called exactly once, even after a
/// panic or a cancellation. It is empty if the layer has no such callback.
#[derive(Clone, Default)]
pub(super) struct Observer(Option<Arc<Pending>>);

/// For the request's extensions, which the application may keep.
#[derive(Clone)]
pub(super) struct WeakObserver(Weak<Pending>);

struct Pending {
    config: Arc<Config>,
    span: Span,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// False until the request is known to be protected and to have a key.
    is_due: bool,
    key: Option<Key>,
    outcome: Option<RequestOutcome>,
}

impl Observer {
    pub fn new(config: &Arc<Config>) -> Self {
        let pending = || Pending { config: Arc::clone(config), span: Span::current(), state: Mutex::default() };
        Self(config.on_outcome.is_some().then(|| Arc::new(pending())))
    }

    pub fn downgrade(&self) -> WeakObserver {
        WeakObserver(self.0.as_ref().map_or_else(Weak::new, Arc::downgrade))
    }

    /// Makes the event due. `key` is `None` if it is invalid.
    pub fn begin(&self, key: Option<&Key>) {
        self.update(|state| *state = State { is_due: true, key: key.cloned(), outcome: None });
    }

    pub fn set(&self, outcome: RequestOutcome) {
        self.update(|state| state.outcome = Some(outcome));
    }

    /// In transaction mode, a request that has no outcome when it responds was rolled back.
    pub fn set_if_rolled_back(&self, status: StatusCode) {
        let outcome = if status.as_u16() < 500 { RequestOutcome::Freed } else { RequestOutcome::Failed };
        self.update(|state| state.outcome = state.outcome.or(Some(outcome)));
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        if let Some(pending) = &self.0 {
            change(&mut pending.state.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }
}

impl WeakObserver {
    pub fn upgrade(&self) -> Observer {
        Observer(self.0.upgrade())
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        let Some(callback) = self.config.on_outcome.as_ref().filter(|_| state.is_due) else { return };
        let (scope, key) = state.key.take().map(|key| (key.scope, key.key)).unzip();
        let event = OutcomeEvent {
            outcome: state.outcome.unwrap_or(RequestOutcome::Failed),
            operation: self.config.operation.clone(),
            scope,
            key,
            mode: self.config.mode.unwrap_or(Mode::Transaction),
        };
        let _entered = self.span.enter();
        if catch_unwind(AssertUnwindSafe(|| callback(&event))).is_err() {
            tracing::error!("on_outcome panicked; the request is not affected");
        }
    }
}
