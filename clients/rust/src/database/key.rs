//! What identifies a request or a message, with the options of the call.

use std::fmt::Display;
use std::time::Duration;

use super::errors::Error;
use super::names;

pub(crate) const DEFAULT_LEASE: Duration = Duration::from_secs(30);

#[derive(Clone, Debug)]
pub(crate) struct Options {
    pub schema: String,
    pub wait_timeout: Option<Duration>,
    pub durable_replays: bool,
    /// The setting that each call for a key sets to its scope.
    pub scope_setting: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self { schema: "idempotency".into(), wait_timeout: None, durable_replays: false, scope_setting: None }
    }
}

macro_rules! option_setters {
    () => {
        /// Sets the schema of the extension or the SQL edition. Default: `idempotency`.
        pub fn schema(mut self, schema: impl Into<String>) -> Self {
            self.options.schema = schema.into();
            self
        }

        /// Limits the wait for a transaction that holds the key, after which the call fails with
        /// [`InProgress`](crate::Error). Default: the database's setting, but 100 ms for `attempt`.
        pub fn wait_timeout(mut self, timeout: Duration) -> Self {
            self.options.wait_timeout = Some(timeout);
            self
        }

        /// Makes the commit of a replay, or of a duplicate delivery, wait until the first call's commit is durable.
        /// Only the SQL edition needs this.
        pub fn durable_replays(mut self, durable: bool) -> Self {
            self.options.durable_replays = durable;
            self
        }
    };
}

/// Identifies a request for [`once`](crate::once) or [`attempt`](crate::attempt).
///
/// ```
/// use std::time::Duration;
/// use pg_idempotency::Key;
///
/// /// A retry of a running order waits for two seconds, and then fails with `InProgress`.
/// fn order_key(tenant: i64, user: i64, header: &str) -> Key {
///     Key::new(format!("{tenant}:{user}"), "order:v1", header).wait_timeout(Duration::from_secs(2))
/// }
/// ```
#[derive(Clone, Debug)]
#[must_use]
pub struct Key {
    pub(crate) scope: String,
    pub(crate) operation: String,
    pub(crate) key: String,
    pub(crate) lease: Duration,
    /// True if a route's request has a password, which its response may quote.
    pub(crate) has_password: bool,
    pub(crate) options: Options,
}

impl Key {
    /// `scope` is the authenticated user or tenant, `operation` is a name with a version, and `key` is chosen by the
    /// client. Each has 1 to 255 bytes; otherwise the call fails with [`InvalidArgument`](crate::Error).
    ///
    /// A scope or key such as `undefined` or `None` comes from a missing value, and the call fails with
    /// [`Configuration`](crate::Error). If it only ends in such a word, as `feature/null` does, the replay fails instead,
    /// except that a key may end in `null` or `NaN` if the request is neither `()` nor `None`.
    pub fn new(scope: impl Display, operation: impl Into<String>, key: impl Display) -> Self {
        Self {
            scope: scope.to_string(),
            operation: operation.into(),
            key: key.to_string(),
            lease: DEFAULT_LEASE,
            has_password: false,
            options: Options::default(),
        }
    }

    option_setters!();

    /// Sets the lease of an attempt, which is renewed while the provider call runs. It must be 1 millisecond to 30
    /// days. Default: 30 seconds.
    pub fn lease(mut self, lease: Duration) -> Self {
        self.lease = lease;
        self
    }

    /// Not part of `new`, because a recovery must be able to name any stored key.
    pub(crate) fn check(&self) -> Result<(), Error> {
        names::check("scope", &self.scope)?;
        names::check("key", &self.key)
    }

    /// For `once` and `attempt`: fails if the stored outcome may be that of an unrelated call. `request` is JSON.
    pub(crate) fn check_replay(&self, request: &str) -> Result<(), Error> {
        names::check_repeated_scope(&self.scope)?;
        names::check_repeated_own_key(&self.key, request)
    }
}

/// Identifies a message for [`consume`](crate::consume).
#[derive(Clone, Debug)]
#[must_use]
pub struct Message {
    pub(crate) subscriber: String,
    pub(crate) id: String,
    pub(crate) options: Options,
}

impl Message {
    /// `subscriber` names one handler, and `id` is the same on every delivery. Each has 1 to 255 bytes.
    /// An `id` from a missing value is rejected like a [key](Key::new). If it only ends in such a word, a duplicate
    /// fails only if its content is `()` or `None`.
    pub fn new(subscriber: impl Into<String>, id: impl Display) -> Self {
        Self { subscriber: subscriber.into(), id: id.to_string(), options: Options::default() }
    }

    option_setters!();
}
