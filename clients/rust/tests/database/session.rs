//! The session's settings and transactions belong to the application, before and after a call.

use pg_idempotency::axum::{Mode, Tx};
use pg_idempotency::{Error, Message, consume, once};
use sqlx::{AssertSqlSafe, Executor, PgConnection};

use crate::support::{Database, app, insert, key, keyed, send};

/// A reload of the configuration does not override a setting whose source is `session`.
async fn read_only_default(database: &Database) -> (String, String) {
    let query = "SELECT setting, source FROM pg_settings WHERE name = 'default_transaction_read_only'";
    sqlx::query_as(query).fetch_one(&database.pool).await.unwrap()
}

/// Commits and rolls back through each entry point, and checks the pool's only connection after each call.
async fn check_default_is_kept(database: &Database) {
    let before = read_only_default(database).await;
    for (index, sql) in ["SELECT", "SELECT 1 / 0", "ROLLBACK", "COMMIT"].into_iter().enumerate() {
        let work = async move |tx: &mut PgConnection| Ok::<_, Error>(tx.execute(sql).await.map(drop)?);
        let app = app(async move |mut tx: Tx| work(&mut tx).await, database.layer().mode(Mode::Transaction));
        for entry in 0..4 {
            let succeeded = match entry {
                0 => once(&database.pool, key(index), &(), work).await.is_ok(),
                1 => consume(&database.pool, Message::new("mailer", index), &(), work).await.is_ok(),
                2 => send(&app, keyed(index)).await.status == 200,
                _ => send(&app, axum::http::Request::post("/")).await.status == 200,
            };
            assert_eq!((succeeded, &read_only_default(database).await), (index == 0, &before), "{sql} in {entry}");
        }
    }
}

#[tokio::test]
async fn operator_can_still_make_the_server_read_only() {
    check_default_is_kept(&Database::new(1).await).await;
}

#[tokio::test]
async fn session_that_overrides_a_read_only_default_stays_writable() {
    let database = Database::new(1).await;
    let options = (*database.pool.connect_options()).clone().options([("default_transaction_read_only", "on")]);
    database.pool.set_connect_options(options);
    database.pool.execute("SET default_transaction_read_only = off").await.unwrap();
    check_default_is_kept(&database).await;
}

#[tokio::test]
async fn transaction_that_sqlx_did_not_begin_is_not_committed() {
    let database = Database::new(1).await;
    let mut connection = database.pool.acquire().await.unwrap();
    connection.execute("BEGIN; INSERT INTO orders (item) VALUES ('half')").await.unwrap();
    let result = once(&mut connection, key("k"), &(), async |tx| insert(tx, "\0").await).await;
    drop(connection);
    database.assert_no_open_transaction().await;
    assert_eq!(database.take_orders().await, [""; 0]);
    assert!(matches!(result, Err(Error::Configuration(_))), "{result:?}");
}

/// The completion runs in the handler's last role. Checks both remedies in the module's documentation.
#[tokio::test]
async fn local_role_needs_a_reset_or_access() {
    let database = Database::new(1).await;
    let role = database.text("SELECT current_database()").await;
    let run = async |sql: String| database.observer.execute(AssertSqlSafe(sql)).await.unwrap();
    run(format!("CREATE ROLE {role}; GRANT ALL ON orders, orders_id_seq TO {role}")).await;
    let post = async |key: &str, last: &'static str| {
        let statements = format!("SET LOCAL ROLE {role}; INSERT INTO orders (item) VALUES (current_user); {last}");
        let handler = async move |mut tx: Tx| Ok::<_, Error>(tx.execute(AssertSqlSafe(statements)).await.map(drop)?);
        let status = send(&app(handler, database.layer().mode(Mode::Transaction)), keyed(key)).await.status;
        (status, database.take_orders().await)
    };
    assert_eq!(post("a", "").await, (500, vec![]));
    assert_eq!(post("a", "SET LOCAL ROLE NONE").await, (200, vec![role.clone()]));
    run(format!("GRANT USAGE ON SCHEMA idempotency TO {role}")).await;
    let grant = format!("SELECT idempotency.grant_idempotency('{role}', 'use', scopes => '{{*}}')");
    run(grant).await;
    assert_eq!(post("b", "").await, (200, vec![role.clone()]));
}

/// `Tx` is a transaction with or without a key, so an unlock fails after an error, as in a transaction of sqlx. Checks
/// that, and the remedy in the documentation of `Tx`.
#[tokio::test]
async fn advisory_lock_after_an_error_is_as_in_any_transaction() {
    let database = Database::new(1).await;
    for (lock, stays) in [("SELECT pg_advisory_lock(12)", true), ("SELECT pg_advisory_xact_lock(12)", false)] {
        let work = async move |tx: &mut PgConnection| {
            tx.execute(lock).await?;
            let result = insert(tx, "\0").await;
            tx.execute("SELECT pg_advisory_unlock(12)").await?;
            result.map(drop)
        };
        let app = app(async move |mut tx: Tx| work(&mut tx).await, database.layer().mode(Mode::Transaction));
        for request in [None, Some(axum::http::Request::post("/")), Some(keyed("k"))] {
            match request {
                Some(request) => assert_eq!(send(&app, request).await.status, 500),
                None => assert!(work(&mut database.pool.begin().await.unwrap()).await.is_err()),
            }
            let unlock = sqlx::query_scalar::<_, bool>("SELECT pg_advisory_unlock(12)");
            assert_eq!(unlock.fetch_one(&database.pool).await.unwrap(), stays, "{lock}");
        }
    }
}
