//! The SQL edition.

use sqlx::{AssertSqlSafe, Executor, PgPool};

use crate::database::Error;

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
