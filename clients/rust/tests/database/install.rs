//! The installer, and calls without an installation. tests/clients/installer tests the rules that all packages share.

use std::time::Duration;

use pg_idempotency::axum::{Verdict, recover_attempts};
use pg_idempotency::{Completion, Error, Message, attempt, configure_operation, consume, install, install_sql, once};
use serde_json::json;
use sqlx::{AssertSqlSafe, Executor, PgConnection, PgPool};

use crate::support::{Database, Log, app, key, keyed, send};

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
async fn outdated_installation_names_the_update_before_any_work() {
    let (database, (log, _guard)) = (Database::outdated(1).await, Log::capture());
    let (pool, update) = (&database.pool, "older than 0.9.0; call pg_idempotency::install");
    let decide = async |_| Ok(Verdict::NotYet);
    for error in [
        attempt(pool, key("k"), &(), async |_| -> Result<(), _> { panic!("called") }, async |_, _| Ok(()))
            .await
            .unwrap_err(),
        recover_attempts(pool, "charge:v1", decide, Duration::ZERO, Default::default()).await.unwrap_err(),
    ] {
        assert!(matches!(error, Error::Configuration(_)) && error.to_string().contains(update), "{error:?}");
    }
    let route = app(async || -> () { panic!("the handler ran") }, database.attempt_layer());
    assert_eq!(send(&route, keyed("k")).await.problem(), (500, "configuration".into()));
    assert_eq!(log.count(update), 1);
}

/// Returns a pool of a new role that has `use` access.
async fn granted_pool(database: &Database) -> PgPool {
    let role = database.text("current_database()").await;
    let create = format!(
        "CREATE ROLE {role}; GRANT USAGE ON SCHEMA idempotency TO {role};
         SELECT idempotency.grant_idempotency('{role}', 'use', scopes => '{{*}}')"
    );
    database.observer.execute(AssertSqlSafe(create)).await.unwrap();
    PgPool::connect_lazy_with((*database.pool.connect_options()).clone().options([("role", role)]))
}

#[tokio::test]
async fn role_from_before_an_update_can_end_a_failed_attempt() {
    let database = Database::outdated(1).await;
    let pool = granted_pool(&database).await;
    install(&database.pool, "idempotency").await.unwrap();
    attempt(&pool, key("k"), &(), async |_| Err::<(), _>("timeout".into()), async |_, _| Ok(())).await.unwrap_err();
    assert_eq!(database.text("SELECT state FROM idempotency.idempotency_record").await, "unknown");
}

#[tokio::test]
async fn role_that_could_not_store_a_refusal_does_not_call_the_provider() {
    let database = Database::new(1).await;
    let (pool, role) = (granted_pool(&database).await, database.text("current_database()").await);
    let revoke = format!("REVOKE ALL ON FUNCTION idempotency.fail_attempt FROM {role}");
    database.observer.execute(AssertSqlSafe(revoke)).await.unwrap();
    let call = async |_| -> Result<Completion<()>, _> { panic!("called") };
    let error = attempt(&pool, key("k"), &(), call, async |_, _| Ok(())).await.unwrap_err();
    assert!(error.to_string().contains("fail_attempt"), "{error:?}");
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
