//! The statements that the crate sends. Values travel as text, so that sqlx needs no further features.

use std::cell::Cell;
use std::time::Duration;

use serde::Serialize;
use serde::de::DeserializeOwned;
use sqlx::postgres::{PgArguments, PgDatabaseError, PgErrorPosition, PgRow};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Executor, PgConnection, PgTransaction, Postgres, Row};

use crate::key::Options;
use crate::{Completion, Detail, Error, Key, Message, Outcome};

tokio::task_local! {
    /// True while this task runs application code in one of the crate's transactions.
    pub(crate) static IN_TRANSACTION: Cell<bool>;
}

pub(crate) const OUTCOME: &str = "state, replayed, response::text, http_status";

const UNDEFINED_SCHEMA: &str = "3F000";
const UNDEFINED_FUNCTION: &str = "42883";

pub(crate) type Statement = Query<'static, Postgres, PgArguments>;

fn select(options: &Options, columns: &str, function: &str, arguments: &str) -> Statement {
    let schema = options.schema.replace('"', "\"\"");
    sqlx::query(AssertSqlSafe(format!("SELECT {columns} FROM \"{schema}\".{function}({arguments})")))
}

/// Calls a function whose first three arguments identify the record. The caller binds `arguments`, from `$4`.
pub(crate) fn call(key: &Key, columns: &str, function: &str, arguments: &str) -> Statement {
    select(&key.options, columns, function, &format!("$1, $2, $3, {arguments}"))
        .bind(&key.scope)
        .bind(&key.operation)
        .bind(&key.key)
}

/// Runs the first call for a key or message, which is the one that finds an installation missing.
pub(crate) async fn first_call(
    connection: &mut PgConnection,
    options: &Options,
    statement: Statement,
) -> Result<PgRow, Error> {
    statement.fetch_one(connection).await.map_err(|error| {
        let reported = error.as_database_error().and_then(|error| error.try_downcast_ref::<PgDatabaseError>());
        // An error in a trigger that the statement fires has no position in the statement.
        match reported.map(|reported| (reported.code(), reported.position())) {
            Some((UNDEFINED_SCHEMA | UNDEFINED_FUNCTION, Some(PgErrorPosition::Original(_)))) => {
                let message = format!(
                    "\"idempotency\" is not installed in schema \"{}\"; call pg_idempotency::install, run \
                     install_sql in a migration, or pass the schema of an existing installation to schema()",
                    options.schema
                );
                Error::Configuration(Detail::caused(message, error))
            }
            _ => error.into(),
        }
    })
}

pub(crate) fn interval(duration: Duration) -> String {
    format!("{} microseconds", duration.as_micros())
}

/// Returns `None` if the key is now reserved, and otherwise the row of the stored outcome.
pub(crate) async fn reserve(connection: &mut PgConnection, key: &Key, request: &str) -> Result<Option<PgRow>, Error> {
    let statement = call(key, OUTCOME, "reserve_request", "$4::jsonb, $5::interval")
        .bind(request)
        .bind(key.options.wait_timeout.map(interval));
    let row = first_call(connection, &key.options, statement).await?;
    if state(&row)? == "acquired" {
        return Ok(None);
    }
    prepare_replay(connection, &key.options).await?;
    Ok(Some(row))
}

/// Returns true for the first delivery.
pub(crate) async fn accept(connection: &mut PgConnection, message: &Message, content: &str) -> Result<bool, Error> {
    let statement = select(&message.options, "*", "accept_message", "$1, $2, $3::jsonb, $4::interval")
        .bind(&message.subscriber)
        .bind(&message.id)
        .bind((content != "null").then_some(content))
        .bind(message.options.wait_timeout.map(interval));
    let first: bool = first_call(connection, &message.options, statement).await?.try_get(0)?;
    if !first {
        prepare_replay(connection, &message.options).await?;
    }
    Ok(first)
}

/// Builds the call that stores the response of a request, or of the attempt that `token` owns.
pub(crate) fn finish<T: Serialize>(
    key: &Key,
    columns: &str,
    completion: &Completion<T>,
    token: Option<&str>,
) -> Result<Statement, Error> {
    let response = serde_json::to_string(&completion.response)
        .map_err(|error| Error::ResponseNotStored(Detail::caused("the response cannot be converted to JSON", error)))?;
    let verb = if completion.refused { "refuse" } else { "complete" };
    let statement = match token {
        None => call(key, columns, &format!("{verb}_request"), "$4::jsonb, $5"),
        Some(token) => call(key, columns, &format!("{verb}_attempt"), "$4::uuid, $5::jsonb, $6").bind(token),
    };
    Ok(statement.bind(response).bind(i32::from(completion.http_status)))
}

/// A transaction that has written WAL waits at COMMIT until all earlier commits are durable.
pub(crate) async fn prepare_replay(connection: &mut PgConnection, options: &Options) -> Result<(), Error> {
    if options.durable_replays {
        connection.execute("SELECT pg_catalog.pg_logical_emit_message(true, 'idempotency', '')").await?;
    }
    Ok(())
}

/// Fails if application code has aborted or ended the transaction. COMMIT would report success in both cases.
pub(crate) async fn check_intact(connection: &mut PgConnection) -> Result<(), Error> {
    match connection.execute("SAVEPOINT idempotency_check").await {
        Ok(_) => Ok(()),
        Err(error) if has_sqlstate(&error, "25P01") => {
            Err(Error::WrongState(Detail::caused("the application has ended the transaction; use a savepoint", error)))
        }
        Err(error) => Err(error.into()),
    }
}

pub(crate) fn has_sqlstate(error: &sqlx::Error, sqlstate: &str) -> bool {
    error.as_database_error().is_some_and(|error| error.code().as_deref() == Some(sqlstate))
}

/// Commits if `result` is `Ok`, and otherwise rolls back.
pub(crate) async fn end<T, E: From<Error>>(transaction: PgTransaction<'_>, result: Result<T, E>) -> Result<T, E> {
    if result.is_ok() {
        transaction.commit().await.map_err(Error::from)?;
    } else {
        roll_back(transaction).await;
    }
    result
}

/// Waits for the rollback. Dropping the transaction only queues it, so an immediate retry could find the key in use.
pub(crate) async fn roll_back(transaction: PgTransaction<'_>) {
    if let Err(error) = transaction.rollback().await {
        tracing::debug!(%error, "could not confirm the rollback");
    }
}

pub(crate) fn state(row: &PgRow) -> Result<&str, Error> {
    Ok(row.try_get("state")?)
}

pub(crate) fn outcome<T: DeserializeOwned>(row: &PgRow) -> Result<Outcome<T>, Error> {
    let status: Option<i32> = row.try_get("http_status")?;
    Ok(Outcome {
        response: decode("response", row.try_get::<Option<&str>, _>("response")?.unwrap_or("null"))?,
        replayed: row.try_get("replayed")?,
        refused: state(row)? == "refused",
        http_status: status.and_then(|status| status.try_into().ok()).unwrap_or(200),
    })
}

pub(crate) fn encode_request(request: &(impl Serialize + ?Sized)) -> Result<String, Error> {
    serde_json::to_string(request)
        .map_err(|error| Error::Configuration(Detail::caused("the request cannot be converted to JSON", error)))
}

pub(crate) fn decode<T: DeserializeOwned>(subject: &str, json: &str) -> Result<T, Error> {
    // serde's message is omitted, because it quotes the stored value.
    serde_json::from_str(json).map_err(|_| {
        Error::configuration(format!(
            "the stored {subject} cannot be decoded as {}; the type must accept every {subject} that this version of \
             the operation has stored, and the contract must have keep_{subject} = 'whole'",
            std::any::type_name::<T>()
        ))
    })
}
