//! One variant per error reason, and the classification of sqlx's errors.

use std::fmt;
use std::time::Duration;

use serde::de::DeserializeOwned;
use sqlx::postgres::PgDatabaseError;

pub(crate) type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// The SQLSTATEs that describe an unacceptable value. The rest of class 22, such as a division by zero, is a fault of
/// the server.
const INVALID_VALUE: [&str; 12] =
    ["22001", "22003", "22007", "22008", "22009", "22015", "22021", "22023", "22032", "22P02", "22P03", "22P05"];
/// Connection failures, shutdown, idle timeout, serialization failure, deadlock, lock timeout, too many connections
/// and a read-only server.
const TEMPORARY: [&str; 8] = ["08", "57P", "25P03", "40001", "40P01", "55P03", "53300", "25006"];
/// The temporary failures in which the server cannot be reached.
const OUTAGE: [&str; 3] = ["08", "57P", "53300"];

macro_rules! reasons {
    ($($(#[$documentation:meta])+ $variant:ident = $reason:literal, $status:literal;)+) => {
        /// An error, by reason. If sqlx or a callback reported it, that error is its [`source`].
        ///
        /// `?` converts a [`sqlx::Error`]. With the feature `axum`, a handler can return this type: it becomes an
        /// `application/problem+json` response, which rolls back the request like any other with its status.
        ///
        /// ```
        /// use pg_idempotency::Error;
        ///
        /// fn should_retry(error: &Error) -> bool {
        ///     matches!(error, Error::InProgress(_) | Error::Unavailable(_))
        /// }
        /// assert!(should_retry(&sqlx::Error::PoolTimedOut.into()));
        /// ```
        ///
        /// [`source`]: std::error::Error::source
        #[derive(Debug)]
        #[non_exhaustive]
        pub enum Error {
            $($(#[$documentation])+ $variant(Detail),)+
            /// Any other database error, unchanged.
            Database(sqlx::Error),
        }

        impl Error {
            /// Returns the reason, such as `idempotency_in_progress`, or `None` for [`Error::Database`].
            ///
            /// ```
            /// let error = pg_idempotency::Error::from(sqlx::Error::PoolTimedOut);
            /// assert_eq!(error.reason(), Some("idempotency_unavailable"));
            /// ```
            pub fn reason(&self) -> Option<&'static str> {
                match self {
                    $(Self::$variant(_) => Some(concat!("idempotency_", $reason)),)+
                    Self::Database(_) => None,
                }
            }

            /// Returns the HTTP status that describes the error.
            ///
            /// ```
            /// assert_eq!(pg_idempotency::Error::from(sqlx::Error::PoolTimedOut).http_status(), 503);
            /// ```
            pub fn http_status(&self) -> u16 {
                match self {
                    $(Self::$variant(_) => $status,)+
                    Self::Database(_) => 500,
                }
            }

            fn detail(&self) -> Result<&Detail, &sqlx::Error> {
                match self {
                    $(Self::$variant(detail))|+ => Ok(detail),
                    Self::Database(error) => Err(error),
                }
            }

            /// Splits the error into its variant's constructor and its detail. An error without a reason is returned as
            /// the cause of `ResponseNotStored`.
            fn into_parts(self) -> (fn(Detail) -> Self, Detail) {
                match self {
                    $(Self::$variant(detail) => (Self::$variant, detail),)+
                    Self::Database(error) => (Self::ResponseNotStored, Detail::caused("a statement failed", error)),
                }
            }

            fn variant(reason: &str) -> Option<fn(Detail) -> Self> {
                match reason.strip_prefix("idempotency_")? {
                    $($reason => Some(Self::$variant),)+
                    _ => None,
                }
            }
        }
    };
}

reasons! {
    /// An argument is missing, malformed, too long or out of range, or PostgreSQL rejected a value.
    InvalidArgument = "invalid_argument", 400;
    /// The `Idempotency-Key` header is missing, malformed or repeated.
    InvalidKey = "invalid_key", 400;
    /// The database role has no grant for the scope.
    Scope = "scope", 403;
    /// The account's balance is less than the amount.
    InsufficientBalance = "insufficient_balance", 403;
    /// The stored response has a content coding that the retry does not accept, and it could not be decoded.
    NotAcceptable = "not_acceptable", 406;
    /// Another transaction or attempt holds the key. Retry later with the same key.
    InProgress = "in_progress", 409;
    /// Another worker has taken over. Or a failover has lost the attempt, and a retry would call the provider again.
    StaleAttempt = "stale_attempt", 409;
    /// The provider may have performed an earlier attempt. Unless the contract waives it, an operator must reconcile it.
    OutcomeUnknown = "outcome_unknown", 409;
    /// The key was canceled.
    Abandoned = "abandoned", 410;
    /// The key was used or abandoned, and no response is stored.
    Gone = "gone", 410;
    /// The request body exceeds the limit.
    RequestTooLarge = "request_too_large", 413;
    /// The key was used for a different request.
    RequestMismatch = "request_mismatch", 422;
    /// The transaction tried to commit an unfinished reservation.
    Unfinished = "unfinished", 500;
    /// The record's state does not permit the call.
    WrongState = "wrong_state", 500;
    /// An attempt was finished in the transaction that began it.
    SameTransaction = "same_transaction", 500;
    /// The call is not allowed inside a transaction.
    InTransaction = "in_transaction", 500;
    /// The response could not be stored, and the work in the database was rolled back. In an attempt, the provider may
    /// have acted.
    ResponseNotStored = "response_not_stored", 500;
    /// The application or the operation's contract is set up incorrectly.
    Configuration = "configuration", 500;
    /// The contract does not allow a response with this status to be stored.
    TransientStatus = "transient_status", 503;
    /// The provider did nothing, and the attempt was released.
    NotPerformed = "not_performed", 503;
    /// The database failed temporarily. The transaction may have committed, so retry with the same key.
    Unavailable = "unavailable", 503;
}

/// The message and the cause of an [`Error`].
///
/// ```
/// if let pg_idempotency::Error::Unavailable(detail) = sqlx::Error::PoolTimedOut.into() {
///     assert_eq!(detail.to_string(), "the database could not complete the request");
/// }
/// ```
pub struct Detail {
    message: String,
    source: Option<BoxError>,
    retry_after: Option<Duration>,
    /// A provider's response that was not stored, as JSON.
    response: Option<Box<str>>,
}

impl Detail {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), source: None, retry_after: None, response: None }
    }

    pub(crate) fn caused(message: impl Into<String>, source: impl Into<BoxError>) -> Self {
        Self { source: Some(source.into()), ..Self::new(message) }
    }
}

/// Omits the response, because errors are logged.
impl fmt::Debug for Detail {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_struct("Detail").field("message", &self.message).field("source", &self.source).finish()
    }
}

impl fmt::Display for Detail {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.message)
    }
}

impl Error {
    /// For [`Error::InProgress`] from [`attempt`](crate::attempt), returns the time until the worker's lease ends.
    /// Returns `None` if that is unknown, and for other errors.
    ///
    /// ```
    /// # fn delay(error: pg_idempotency::Error) -> std::time::Duration {
    /// error.retry_after().unwrap_or(std::time::Duration::from_secs(1))
    /// # }
    /// ```
    pub fn retry_after(&self) -> Option<Duration> {
        self.detail().ok()?.retry_after
    }

    /// If [`attempt`](crate::attempt) failed after the provider had responded, returns that response. Returns `None`
    /// for other errors, and if serde cannot convert the response to JSON and from there to `T`.
    ///
    /// ```
    /// # fn report(error: pg_idempotency::Error) {
    /// if let Some(charge) = error.response::<String>() {
    ///     eprintln!("charge {charge} may not be recorded");
    /// }
    /// # }
    /// ```
    pub fn response<T: DeserializeOwned>(&self) -> Option<T> {
        serde_json::from_str(self.detail().ok()?.response.as_deref()?).ok()
    }

    pub(crate) fn configuration(message: impl Into<String>) -> Self {
        Self::Configuration(Detail::new(message))
    }

    pub(crate) fn in_progress(retry_after: Option<Duration>) -> Self {
        Self::InProgress(Detail { retry_after, ..Detail::new("a request with this idempotency key is in progress") })
    }

    pub(crate) fn outcome_unknown() -> Self {
        Self::OutcomeUnknown(Detail::new("the outcome of the request with this idempotency key is not known yet"))
    }

    /// Adds that the provider was called, and attaches its response. An error with a 4xx status other than 409 becomes
    /// `ResponseNotStored`, because that status would tell the client that nothing has happened.
    pub(crate) fn after_call(self, response: Option<String>) -> Self {
        const CALLED: &str = "the provider was called, but its response may not be stored";
        let (variant, detail): (fn(Detail) -> Self, _) = if matches!(self.http_status(), 409 | 500..) {
            let (variant, detail) = self.into_parts();
            (variant, Detail { message: format!("{CALLED}: {}", detail.message), ..detail })
        } else {
            (Self::ResponseNotStored, Detail::caused(CALLED, self))
        };
        variant(Detail { response: response.map(Into::into), ..detail })
    }

    /// Returns the sqlx error from which this one was converted.
    pub(crate) fn cause(&self) -> Option<&sqlx::Error> {
        self.detail().map_or_else(Some, |detail| detail.source.as_ref()?.downcast_ref())
    }

    pub(crate) fn has_sqlstate(&self, sqlstate: &str) -> bool {
        self.cause().and_then(reported).is_some_and(|reported| reported.code() == sqlstate)
    }

    /// Returns true if the server could not be reached. That includes a pool timeout, which is how sqlx reports refused
    /// connections.
    pub(crate) fn is_outage(&self) -> bool {
        let is_listed = |reported: &PgDatabaseError| OUTAGE.iter().any(|prefix| reported.code().starts_with(prefix));
        matches!(self, Self::Unavailable(_)) && self.cause().and_then(reported).is_none_or(is_listed)
    }

    /// Returns true for a serialization failure or a deadlock.
    pub(crate) fn is_conflict(&self) -> bool {
        self.has_sqlstate("40001") || self.has_sqlstate("40P01")
    }

    /// Returns true if a write failed in a read-only transaction: on a standby, or after application code has ended ours.
    pub(crate) fn is_read_only(&self) -> bool {
        self.has_sqlstate("25006")
    }

    /// Returns the paths that a mismatch lists, in the format of docs/reference-errors.md#differing-paths.
    pub(crate) fn differing_paths(&self) -> Option<Vec<&str>> {
        let detail = reported(self.cause()?)?.detail()?;
        let list = detail.strip_prefix("Reason: idempotency_request_mismatch. Differing paths: ")?.strip_suffix('.')?;
        let (mut rest, mut paths) = (list.strip_suffix(", and possibly more").unwrap_or(list), Vec::new());
        while let Some(end) = [", /", ", …", ", ..."].iter().filter_map(|separator| rest.find(separator)).min() {
            paths.push(&rest[..end]);
            rest = &rest[end + ", ".len()..];
        }
        paths.push(rest);
        Some(paths)
    }
}

pub(super) fn reported(error: &sqlx::Error) -> Option<&PgDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}

/// Returns the error's reason. Citus drops the constraint name of a worker's error, so DETAIL repeats the reason.
fn server_reason(reported: &PgDatabaseError) -> Option<&str> {
    reported.constraint().or_else(|| Some(reported.detail()?.strip_prefix("Reason: ")?.split_once('.')?.0))
}

/// For a wrong state, joins the message, DETAIL and HINT. The server has one message for all wrong states. DETAIL names
/// the state, and HINT the remedy.
fn explained_wrong_state(reported: &PgDatabaseError) -> Option<String> {
    let state = reported.detail()?.strip_prefix("Reason: idempotency_wrong_state.")?;
    Some(format!("{}.{state} {}", reported.message(), reported.hint()?))
}

impl fmt::Display for Error {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.detail() {
            Ok(detail) => detail.fmt(formatter),
            Err(error) => error.fmt(formatter),
        }
    }
}

impl std::error::Error for Error {
    fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
        match self.detail() {
            Ok(detail) => Some(detail.source.as_deref()?),
            Err(error) => error.source(),
        }
    }
}

impl From<sqlx::Error> for Error {
    fn from(error: sqlx::Error) -> Self {
        use sqlx::Error::{Io, PoolClosed, PoolTimedOut, Tls};

        let reported = reported(&error);
        if let Some(reported) = reported
            && let Some(variant) = server_reason(reported).and_then(Self::variant)
        {
            let message = explained_wrong_state(reported).unwrap_or_else(|| reported.message().to_owned());
            return variant(Detail::caused(message, error));
        }
        let sqlstate = reported.map(PgDatabaseError::code).unwrap_or_default();
        if INVALID_VALUE.contains(&sqlstate) {
            Self::InvalidArgument(Detail::caused("the request contains a value that the database cannot accept", error))
        } else if matches!(error, Io(_) | Tls(_) | PoolTimedOut | PoolClosed)
            || TEMPORARY.iter().any(|prefix| sqlstate.starts_with(prefix))
        {
            Self::Unavailable(Detail::caused("the database could not complete the request", error))
        } else {
            Self::Database(error)
        }
    }
}
