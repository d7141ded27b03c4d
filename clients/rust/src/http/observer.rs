//! Calls `on_outcome`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, PoisonError};

use axum::http::StatusCode;
use tracing::Span;

use super::events::{OutcomeEvent, RequestOutcome};
use super::inner_layers::InnerLayers;
use super::options::Config;
use super::status::is_fault;
use crate::database::Key;

/// Collects a request's event. Dropping the last clone calls `on_outcome`, so it is called exactly once, even after a
/// panic or a cancellation.
#[derive(Clone, Default)]
pub(crate) struct Observer(Option<Arc<Pending>>);

struct Pending {
    config: Arc<Config>,
    inner: InnerLayers,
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
    pub fn new(config: &Arc<Config>, inner: &InnerLayers) -> Self {
        let (config, inner) = (Arc::clone(config), inner.clone());
        Self(Some(Arc::new(Pending { config, inner, span: Span::current(), state: Mutex::default() })))
    }

    /// Makes the event due. `key` is `None` if it is invalid.
    pub fn begin(&self, key: Option<&Key>) {
        self.update(|state| *state = State { is_due: true, key: key.cloned(), outcome: None });
    }

    pub fn set(&self, outcome: RequestOutcome) {
        self.update(|state| state.outcome = Some(outcome));
    }

    /// Sets `outcome`, or `Failed` for a 5xx status, unless the request already has an outcome.
    pub fn set_by_status(&self, status: StatusCode, outcome: RequestOutcome) {
        let outcome = if is_fault(status) { RequestOutcome::Failed } else { outcome };
        self.update(|state| state.outcome = state.outcome.or(Some(outcome)));
    }

    fn update(&self, change: impl FnOnce(&mut State)) {
        if let Some(pending) = &self.0 {
            change(&mut pending.state.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let state = self.state.get_mut().unwrap_or_else(PoisonError::into_inner);
        let callbacks = self.inner.functions(&self.config, |config| config.on_outcome.as_ref());
        if !state.is_due || callbacks.is_empty() {
            return;
        }
        let (scope, key) = state.key.take().map(|key| (key.scope, key.key)).unzip();
        let outcome = state.outcome.unwrap_or(RequestOutcome::Failed);
        let event =
            OutcomeEvent { outcome, operation: self.config.operation.clone(), scope, key, mode: self.config.mode };
        let _entered = self.span.enter();
        for callback in callbacks {
            if catch_unwind(AssertUnwindSafe(|| callback(&event))).is_err() {
                tracing::error!("on_outcome panicked; the request is not affected");
            }
        }
    }
}
