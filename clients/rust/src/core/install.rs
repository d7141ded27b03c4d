//! What a migration does: it installs the SQL edition, and sets contracts.

use serde::Serialize;
use sqlx::{AssertSqlSafe, Executor, PgPool};

use crate::database::{Detail, Error, Mistake, Options, checks, statements};

/// In the repository this file is a symbolic link to the generated edition. `cargo package` copies its target.
const EDITION: &str = include_str!("../idempotency.sql");
const _: () = assert!(EDITION.len() > 1000, "git did not create a symbolic link; set core.symlinks to true");
/// The statement that decides whether to run the edition.
const SCRIPT: &str = include_str!("../install.sql");

/// Installs or updates the SQL edition in `schema`, which is created if necessary. Running it again changes nothing.
///
/// It also changes nothing if the schema contains the extension or a newer edition, so an application can call it at
/// every start. The other functions use the schema `idempotency` by default.
///
/// # Errors
///
/// Fails without changing anything if the extension is too old for this crate, if the edition needs an update and
/// belongs to another role, or if other roles can create objects in the schema.
///
/// ```
/// # async fn migrate(pool: sqlx::PgPool) -> Result<(), pg_idempotency::Error> {
/// pg_idempotency::install(&pool, "idempotency").await?;
/// # Ok(()) }
/// ```
pub async fn install(pool: &PgPool, schema: &str) -> Result<(), Error> {
    pool.execute(AssertSqlSafe(install_sql(schema))).await?;
    Ok(())
}

/// Returns the script that [`install`] runs, for a migration tool. It is a single statement without parameters.
///
/// ```no_run
/// std::fs::write("migrations/0002_idempotency.sql", pg_idempotency::install_sql("idempotency"))?;
/// # Ok::<_, std::io::Error>(())
/// ```
pub fn install_sql(schema: &str) -> String {
    let hex: String = schema.bytes().map(|byte| format!("{byte:02x}")).collect();
    SCRIPT.replace("@schema@", &hex).replace("@edition@", EDITION)
}

/// Creates the contract of `operation`, or changes the named settings of an existing one. The pool's role must own the
/// tables in `schema`.
///
/// `settings` is a JSON object with the settings of the SQL function `configure_operation`. An interval is a string
/// with a unit, and null restores a default.
///
/// # Errors
///
/// [`Error::InvalidArgument`] for an unknown setting or an invalid value. The contract is then unchanged.
///
/// ```
/// # async fn migrate(pool: sqlx::PgPool) -> Result<(), pg_idempotency::Error> {
/// let settings = serde_json::json!({"retention": "7 days", "reconcile": false});
/// pg_idempotency::configure_operation(&pool, "idempotency", "app:v1", &settings).await?;
/// # Ok(()) }
/// ```
pub async fn configure_operation(
    pool: &PgPool,
    schema: &str,
    operation: &str,
    settings: &(impl Serialize + ?Sized),
) -> Result<(), Error> {
    checks::schema(schema)?;
    let settings = serde_json::to_string(settings)
        .map_err(|error| Error::Configuration(Detail::caused("the settings cannot be converted to JSON", error)))?;
    let options = Options { schema: schema.into(), ..Options::default() };
    let call = statements::select(&options, "1", "configure_operation", "$1, $2::jsonb").bind(operation).bind(settings);
    statements::fetch_pooled(pool, call).await.map_err(|error| Mistake::if_not_installed(schema, error))?;
    Ok(())
}
