//! Begins a request's transaction, and reserves or replays its key. The layer shares that state with the extractor.

use std::sync::{Arc, Weak};

use axum::http::request::Parts;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use tokio::sync::{Mutex, OwnedMutexGuard};

use crate::database::transaction::{IN_TRANSACTION, Transaction};
use crate::database::{Error, Key, Mistake, names, statements};
use crate::http::identity::{self, Identity};
use crate::http::{Config, IsolationLevel, Mode, Observer, RequestOutcome, Upload, stored};

pub(super) const RETRIED: &str = "middleware inside IdempotencyLayer ran the handler again, which would commit the \
    writes of both runs; add that middleware outside the layer, or use Mode::Attempt with the pool";

/// The request extension through which extractors reach the layer's state. Only the layer's future and a `Tx` keep the
/// state alive, so the transaction rolls back when both are dropped, even if the application keeps the request.
#[derive(Clone)]
pub(crate) struct Slot {
    pub config: Arc<Config>,
    pub role: Role,
    /// The body, if the request's method takes a key.
    pub(super) upload: Option<Upload>,
    pub(super) state: Weak<Mutex<State>>,
    pub(super) observer: Weak<Observer>,
    /// How often `Tx` was extracted from this copy of the request.
    pub(super) extractions: usize,
}

/// How a layer relates to a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Role {
    /// The layer has no exemption.
    Route,
    /// The layer's exemption does not select the request.
    Router,
    Exempt,
}

#[derive(Default)]
pub(crate) enum State {
    #[default]
    Unused,
    /// An inner layer or the `Keyed` extractor handles the key.
    Delegated,
    Open(Open),
    Replayed(Response),
}

pub(crate) struct Open {
    pub transaction: Transaction<'static>,
    /// The key that the transaction has reserved.
    pub key: Option<Key>,
    pub key_ignored: bool,
    pub extractions: usize,
    pub used: bool,
    pub retried: bool,
    pub panicked: bool,
    pub after_commit: Vec<BoxFuture<'static, ()>>,
}

impl Slot {
    /// Tells the layer that its key is handled elsewhere. Fails if its transaction has begun.
    pub fn delegate(&self) -> Result<(), Error> {
        let Some(state) = self.state.upgrade() else { return Ok(()) };
        match state.try_lock().as_deref_mut() {
            Ok(state @ (State::Unused | State::Delegated)) => {
                *state = State::Delegated;
                Ok(())
            }
            _ => {
                Err(Mistake::ROUTE_SETUP.error("Keyed or a second IdempotencyLayer cannot follow the extraction of Tx"))
            }
        }
    }

    /// Begins the transaction, and reserves or replays the key, unless that has been done.
    pub async fn acquire(&mut self, request: &mut Parts) -> Result<OwnedMutexGuard<State>, Response> {
        let reject = |message| Mistake::HANDLER.error(message).into_response();
        let state = self.state.upgrade().ok_or_else(|| reject("Tx was extracted after its request had ended"))?;
        let mut state = state.try_lock_owned().map_err(|_| {
            reject("Tx was extracted while another Tx of this request exists; drop the first one earlier")
        })?;
        if matches!(*state, State::Unused) {
            let observer = self.observer.upgrade().unwrap_or_default();
            let identity = self.identify(request, &observer).await?;
            let begun = self.begin(request, identity).await;
            match &begun {
                Ok(State::Replayed(replay)) => observer.set(RequestOutcome::from_retry(Ok(replay))),
                Ok(_) => {}
                Err(error) => observer.set(RequestOutcome::from_retry(Err(error))),
            }
            *state = begun.map_err(Error::into_response)?;
            // Fails only in a task that the application has spawned, where `attempt` could not see the flag anyway.
            let _ = IN_TRANSACTION.try_with(|flag| flag.set(true));
        }
        if let State::Open(open) = &mut *state {
            // Differing counts reveal a retry by middleware, which uses a copy of the request from before the handler.
            open.retried |= open.used && self.extractions != open.extractions;
            if open.retried {
                return Err(Mistake::ROUTE_SETUP.error(RETRIED).into_response());
            }
            open.extractions += 1;
            self.extractions = open.extractions;
        }
        Ok(state)
    }

    /// Identifies the request, and waits for its body even without a key, so that a slow upload holds no connection.
    async fn identify(&self, request: &mut Parts, observer: &Observer) -> Result<Identity, Response> {
        let Some(upload) = &self.upload else { return Ok(Identity::NoKey) };
        let identity = match (self.config.mode, self.role) {
            (Mode::Attempt, _) | (_, Role::Exempt) => Identity::NoKey,
            _ => identity::identify(&self.config, request, upload, observer).await?,
        };
        upload.wait().await;
        Ok(identity)
    }

    /// Begins the transaction, applies `scope_setting`, and reserves the key, if any. A used key returns its replay.
    async fn begin(&self, request: &Parts, identity: Identity) -> Result<State, Error> {
        let config = &*self.config;
        let scope = match &identity {
            Identity::Keyed(key, _) => Some(key.scope.clone()),
            _ if config.scope_setting.is_some() => identity::scope(config, request)?,
            _ => None,
        };
        let connection = Box::new(config.pool.acquire().await?);
        let mut transaction = Transaction::begin(connection, begin_statement(config.isolation_level)).await?;
        if let Some(name) = &config.scope_setting {
            let set = sqlx::query("SELECT pg_catalog.set_config($1, $2, true)").bind(name).bind(scope);
            set.execute(transaction.connection()).await?;
        }
        let key_ignored = matches!(identity, Identity::Ignored);
        let mut key = None;
        if let Identity::Keyed(reserved, fingerprint) = identity {
            if let Some(row) = statements::reserve(&mut transaction, &reserved, &fingerprint).await? {
                transaction.end(names::check_repeated_scope(&reserved.scope)).await?;
                return stored::replay(row, &request.headers, config.max_response_bytes).await.map(State::Replayed);
            }
            key = Some(reserved);
        }
        Ok(State::Open(Open {
            transaction,
            key,
            key_ignored,
            extractions: 0,
            used: false,
            retried: false,
            panicked: false,
            after_commit: Vec::new(),
        }))
    }
}

fn begin_statement(level: Option<IsolationLevel>) -> &'static str {
    match level {
        None => "BEGIN",
        Some(IsolationLevel::ReadCommitted) => "BEGIN ISOLATION LEVEL READ COMMITTED",
        Some(IsolationLevel::RepeatableRead) => "BEGIN ISOLATION LEVEL REPEATABLE READ",
        Some(IsolationLevel::Serializable) => "BEGIN ISOLATION LEVEL SERIALIZABLE",
    }
}
