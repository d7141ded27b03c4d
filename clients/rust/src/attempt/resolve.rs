//! Lets an operator reconcile one unknown attempt.

use axum::response::{IntoResponse, Response};
use sqlx::{Acquire, Postgres};

use crate::core::recovery::Decision;
use crate::database::{Detail, Error, Key, json, statements, transaction};
use crate::http::options::DEFAULT_MAX_RESPONSE_BYTES;
use crate::http::response::read_body;
use crate::http::{status, stored};

/// What retries get after [`resolve_attempt`].
#[derive(Debug)]
pub enum Resolution {
    /// The request took effect or failed permanently, and retries receive this response.
    Respond(Response),
    /// The request had no effect, and the next retry runs the handler.
    RunAgain,
}

impl Resolution {
    /// Creates [`Resolution::Respond`] from a value that a handler could return.
    pub fn respond(response: impl IntoResponse) -> Self {
        Self::Respond(response.into_response())
    }
}

/// Reconciles an unknown or released attempt, by recording an operator's verdict. The role needs `operate` access.
///
/// `key` has the request's scope, the route's operation (by default `http:v1`), the client's key and the schema. `note`
/// gives the reason, and is kept in the attempt's history. `database` is as for [`once`](crate::once).
///
/// The verdict applies at once, even to a run that began after your check. So pass [`Resolution::RunAgain`] or a
/// failure only if the handler has stopped, and the provider did nothing and can no longer act. An empty search result
/// is no proof. To detect a later run, use the SQL function `reconcile_attempt` with `expected_token`.
///
/// # Errors
///
/// [`Error::InvalidArgument`] if the status is not 200 to 599 or the body exceeds the contract's limit,
/// [`Error::ResponseNotStored`] if the body fails or exceeds 8 MiB, and [`Error::WrongState`] if the attempt is
/// in progress or finished, or if no attempt has this key. Nothing is changed then.
///
/// ```
/// use axum::{Json, http::StatusCode};
/// use pg_idempotency::axum::{Resolution, resolve_attempt};
/// use pg_idempotency::{Error, Key};
///
/// async fn resolve(pool: &sqlx::PgPool, scope: &str, key: &str, charge: &str) -> Result<(), Error> {
///     let resolution = Resolution::respond((StatusCode::CREATED, Json(serde_json::json!({"charge": charge}))));
///     resolve_attempt(pool, Key::new(scope, "http:v1", key), resolution, "found at the provider").await
/// }
/// ```
pub fn resolve_attempt<'a, 'c: 'a>(
    database: impl Acquire<'c, Database = Postgres> + 'a,
    key: Key,
    resolution: Resolution,
    note: &'a str,
) -> impl Future<Output = Result<(), Error>> + Send + 'a {
    let connection = transaction::acquire(database);
    async move {
        let decision = match resolution {
            Resolution::RunAgain => Decision::Retry,
            Resolution::Respond(response) => decision_for(response).await?,
        };
        let mut connection = connection.await?;
        statements::first_call(&mut connection, &key.options, decision.statement(&key, note, None)).await.map(drop)
    }
}

/// Validates and reads a response, and returns the verdict that stores it.
pub(super) async fn decision_for(response: Response) -> Result<Decision, Error> {
    let (head, body) = response.into_parts();
    // The database would reject a higher status too, but by aborting the caller's transaction.
    if !status::STORABLE.contains(&head.status.as_u16()) {
        let message = format!("the response has status {}; use 200 to 599", head.status.as_u16());
        return Err(Error::InvalidArgument(Detail::new(message)));
    }
    let body = read_body(body, DEFAULT_MAX_RESPONSE_BYTES).await?;
    json::encode_response(&stored::completion(&head, &body)).map(Decision::Completed)
}
