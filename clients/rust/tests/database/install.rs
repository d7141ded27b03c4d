//! The installer, and calls without an installation. tests/clients/installer tests the rules that all packages share.

use pg_idempotency::{Error, Message, attempt, configure_operation, consume, install, install_sql, once};
use serde_json::json;
use sqlx::{AssertSqlSafe, Executor, PgConnection};

use crate::support::{Database, key};

const NEWER: &str = "CREATE OR REPLACE FUNCTION newer.idempotency_sql_version() RETURNS text RETURN '99.0.0'";
const AUDIT: &str = "
    CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql SET search_path = public, pg_temp
        AS 'BEGIN PERFORM missing(); END';
    CREATE TRIGGER audit BEFORE INSERT ON idempotency.idempotency_record FOR EACH ROW EXECUTE FUNCTION audit()";

async fn forbidden(_: &mut PgConnection) -> Result<(), Error> {
    panic!("the work was run")
}

#[tokio::test]
async fn installation_that_serves_the_crate_is_accepted() {
    let database = Database::new(1).await;
    install(&database.pool, "idempotency").await.unwrap();

    // A prepared statement must be a single statement.
    sqlx::query(AssertSqlSafe(install_sql("newer"))).execute(&database.pool).await.unwrap();
    database.pool.execute(NEWER).await.unwrap();
    install(&database.pool, "newer").await.unwrap();
    assert_eq!(database.text("newer.idempotency_sql_version()").await, "99.0.0");
}

#[tokio::test]
async fn contract_gets_the_named_settings_or_none() {
    let database = Database::new(1).await;
    let configure = async |settings| configure_operation(&database.pool, "idempotency", "app:v1", &settings).await;
    let contract = "SELECT (retention, idempotency.needs_reconciliation(operation))
        FROM idempotency.operation_contract WHERE operation = 'app:v1'";
    configure(json!({"retention": "7 days", "reconcile": false})).await.unwrap();
    let error = configure(json!({"retention": null, "reconcil": true})).await.unwrap_err();
    assert!(matches!(error, Error::InvalidArgument(_)) && error.to_string().contains("reconcil"), "{error:?}");
    assert_eq!(database.text(contract).await, r#"("7 days",f)"#);
    configure(json!({"reconcile": null})).await.unwrap();
    assert_eq!(database.text(contract).await, r#"("7 days",t)"#);
}

#[tokio::test]
async fn missing_installation_names_the_installer() {
    let Database { pool, .. } = &Database::new(1).await;
    for schema in ["missing", "public"] {
        let key = key("k").schema(schema);
        let errors = [
            once(pool, key.clone(), &(), forbidden).await.unwrap_err(),
            consume(pool, Message::new("mailer", "m").schema(schema), &(), forbidden).await.unwrap_err(),
            attempt(pool, key, &(), async |_| Ok(()), async |_, _| panic!("recorded")).await.unwrap_err(),
            configure_operation(pool, schema, "app:v1", &json!({})).await.unwrap_err(),
        ];
        for error in errors {
            assert!(matches!(error, Error::Configuration(_)), "{error:?}");
            assert!(error.to_string().contains("pg_idempotency::install"), "{error}");
        }
    }
}

#[tokio::test]
async fn undefined_functions_of_the_application_pass_through() {
    let Database { pool, .. } = &Database::new(1).await;
    for statement in ["SELECT missing()", "SELECT missing.missing()"] {
        let result = once(pool, key("k"), &(), async |tx| Ok(tx.execute(statement).await.map(drop)?)).await;
        assert!(matches!(result, Err(Error::Database(_))), "{result:?}");
    }
    pool.execute(AUDIT).await.unwrap();
    let result = once(pool, key("k"), &(), forbidden).await;
    assert!(matches!(result, Err(Error::Database(_))), "{result:?}");
}
