//! Lists the attempts that need a verdict, and stores the verdict for one of them.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use sqlx::postgres::PgRow;
use sqlx::{PgConnection, PgPool, Row};

use crate::database::transaction::{self, Transaction};
use crate::database::{BoxError, Completion, Error, Key, Mistake, Options, json, statements};

/// Large, because the database examines all unfinished attempts of the operation for each page.
pub(crate) const PAGE_ROWS: u16 = 10_000;
const COLUMNS: &str = "scope, request_key, provider_key, expected_token::text, needs_decision, is_freed, \
    pg_catalog.jsonb_extract_path_text(request, 'method') AS method, \
    pg_catalog.jsonb_extract_path_text(request, 'path') AS path, \
    pg_catalog.jsonb_exists_any(request, '{method,path,query,body}') IS FALSE AS is_not_http, \
    pg_catalog.date_part('epoch', created_at) AS created_at, pg_catalog.date_part('epoch', last_run_at) AS last_run_at, \
    pg_catalog.date_part('epoch', pg_catalog.clock_timestamp()) - pg_catalog.date_part('epoch', last_run_at) AS age";

pub(crate) type Record = dyn FnOnce(&mut PgConnection) -> BoxFuture<'_, Result<(), BoxError>> + Send;

/// A verdict of `reconcile_attempt`.
pub(crate) enum Decision {
    Completed(Completion<String>),
    Retry,
    Abandoned,
}

impl Decision {
    pub fn statement(&self, key: &Key, note: &str, expected_token: Option<&str>) -> statements::Statement {
        let (verdict, completion) = match self {
            Self::Completed(completion) if completion.refused => ("refused", Some(completion)),
            Self::Completed(completion) => ("completed", Some(completion)),
            Self::Retry => ("retry", None),
            Self::Abandoned => ("abandoned", None),
        };
        statements::call(key, "replayed", "reconcile_attempt", "$4, $5, $6::jsonb, $7, $8::uuid")
            .bind(verdict)
            .bind(note)
            .bind(completion.map(|completion| json::storable(&completion.response)))
            .bind(completion.map(|completion| i32::from(completion.http_status)))
            .bind(expected_token)
    }
}

/// Why a key has not got its verdict.
pub(crate) enum NoVerdict {
    Raced,
    Failed(BoxError),
    /// The other keys would fail too.
    Fatal(Error),
}

/// Classifies an error of the crate's own statements.
impl<E: Into<Error>> From<E> for NoVerdict {
    fn from(error: E) -> Self {
        let error = error.into();
        match error {
            Error::StaleAttempt(_) | Error::WrongState(_) => Self::Raced,
            // 55P03 is a lock timeout.
            _ if error.is_conflict() || error.has_sqlstate("55P03") => Self::Raced,
            // 42501 is insufficient_privilege.
            _ if matches!(error, Error::Unavailable(_)) || error.has_sqlstate("42501") => Self::Fatal(error),
            _ => Self::Failed(error.into()),
        }
    }
}

/// Returns the next page. It includes the keys that are too recent, so that they can be counted.
pub(crate) async fn list(
    pool: &PgPool,
    options: &Options,
    operation: &str,
    after: Option<&Key>,
) -> Result<Vec<PgRow>, Error> {
    let statement = statements::select(options, COLUMNS, "find_recoverable_attempts", "$1, $2::interval, $3, $4, $5")
        .bind(operation)
        .bind(statements::interval(Duration::ZERO))
        .bind(i32::from(PAGE_ROWS))
        .bind(after.map(|key| &key.scope))
        .bind(after.map(|key| &key.key));
    statements::fetch_pooled(pool, statement).await.map_err(|error| Mistake::if_not_installed(&options.schema, error))
}

/// Whether the attempt is now finished or in progress. It may have been listed long ago.
pub(crate) async fn is_taken(pool: &PgPool, key: &Key) -> Result<bool, Error> {
    let statement = statements::select(&key.options, "state", "find_attempt", "$1, $2, $3");
    let rows = statements::fetch_pooled(pool, statement.bind(&key.scope).bind(&key.operation).bind(&key.key)).await?;
    Ok(!rows.iter().any(|row| matches!(row.try_get("state"), Ok("unknown" | "expired" | "released"))))
}

/// Commits the verdict for a `row` of [`list`], together with the writes of `record`.
pub(crate) async fn commit_verdict(
    pool: &PgPool,
    key: &Key,
    row: &PgRow,
    decision: Decision,
    record: Option<Box<Record>>,
) -> Result<(), NoVerdict> {
    let statement = decision.statement(key, "recover_attempts", row.try_get("expected_token")?);
    let connection = transaction::acquire(pool).await?;
    let mut transaction = Transaction::begin(connection, "BEGIN").await?;
    let failed = |error: Error| NoVerdict::Failed(error.into());
    let result = async {
        let verdict = without_long_wait(transaction.connection(), statement).await?;
        if verdict.try_get("replayed")? {
            return Err(NoVerdict::Raced);
        }
        if let Some(record) = record {
            transaction.guard_record_callback().await?;
            try_call("record", async { record(transaction.connection()).await }).await?;
            transaction.allow_commit().await.map_err(failed)?;
        }
        transaction.verify_and_reset().await.map_err(failed)
    }
    .await;
    transaction.end(result).await
}

/// Runs the statement with a `lock_timeout` of one second, and then restores the setting. A worker that hangs in
/// `record` holds its key's lock, which must not keep other workers from the remaining keys.
async fn without_long_wait(connection: &mut PgConnection, statement: statements::Statement) -> sqlx::Result<PgRow> {
    let set = |value| sqlx::query("SELECT pg_catalog.set_config('lock_timeout', $1, true)").bind(value);
    let usual: String = sqlx::query_scalar("SHOW lock_timeout").fetch_one(&mut *connection).await?;
    set("1s").execute(&mut *connection).await?;
    let row = statement.fetch_one(&mut *connection).await?;
    set(&usual).execute(connection).await?;
    Ok(row)
}

/// Runs the application's callback, and turns its error or panic into a failure of this key only.
pub(crate) async fn try_call<T>(name: &str, work: impl Future<Output = Result<T, BoxError>>) -> Result<T, NoVerdict> {
    let result = AssertUnwindSafe(work).catch_unwind().await;
    result.unwrap_or_else(|_| Err(format!("{name} panicked").into())).map_err(NoVerdict::Failed)
}
