//! Someone else finishes an attempt while its worker waits for the provider.

use std::time::Duration;

use pg_idempotency::{Error, Outcome, attempt};
use sqlx::PgConnection;

use crate::support::{Database, insert, key};

const ATTEMPT: &str = "FROM idempotency.find_attempt('ada', 'order:v1', 'k')";
const SHORT_LEASE: Duration = Duration::from_millis(20);

async fn until_first_lease_has_ended(database: &Database) {
    database.until(&format!("SELECT clock_timestamp() > created_at + interval '40 ms' {ATTEMPT}"), "true").await;
}

async fn verdict(database: &Database) {
    // This ends the renewals.
    database.text(&format!("SELECT idempotency.mark_attempt_unknown('ada', 'order:v1', 'k', token) {ATTEMPT}")).await;
    let lease_end = database.text("SELECT clock_timestamp() + interval '20 ms'").await;
    database.until(&format!("SELECT clock_timestamp() > '{lease_end}'"), "true").await;
    database.text("SELECT idempotency.reconcile_attempt('ada', 'order:v1', 'k', 'completed', 'found', '7')").await;
}

async fn webhook(database: &Database) {
    database.text(&format!("SELECT idempotency.complete_attempt('ada', 'order:v1', 'k', token, '7') {ATTEMPT}")).await;
}

async fn pay(
    database: &Database,
    lease: Duration,
    meanwhile: impl Future<Output = ()>,
    writes: bool,
) -> Result<Outcome<i32>, Error> {
    let call = async |_| {
        meanwhile.await;
        Ok(7)
    };
    let record = async |tx: &mut PgConnection, _: &i32| {
        if writes {
            insert(tx, "credit").await?;
        }
        Ok(())
    };
    attempt(&database.pool, key("k").lease(lease), &(), call, record).await
}

#[tokio::test]
async fn record_after_a_verdict_is_rolled_back() {
    let database = Database::new(1).await;
    let error = pay(&database, SHORT_LEASE, verdict(&database), true).await.unwrap_err();
    assert!(matches!(error, Error::WrongState(_)) && error.to_string().contains("record was rolled back"), "{error}");
    assert_eq!(error.response(), Some(7));
    database.assert_no_open_transaction().await;
    assert!(pay(&database, SHORT_LEASE, async {}, true).await.unwrap().replayed);
    assert!(database.take_orders().await.is_empty());
}

#[tokio::test]
async fn empty_record_after_a_verdict_succeeds() {
    let database = Database::new(1).await;
    assert!(pay(&database, SHORT_LEASE, verdict(&database), false).await.unwrap().replayed);
}

#[tokio::test]
async fn record_after_a_faster_webhook_commits() {
    let database = Database::new(1).await;
    pay(&database, Duration::from_secs(3600), webhook(&database), true).await.unwrap();
    assert_eq!(database.take_orders().await, ["credit"]);
}

#[tokio::test]
async fn record_after_a_webhook_during_a_renewed_lease_commits() {
    let database = Database::new(1).await;
    let late_webhook = async {
        let is_renewed = "clock_timestamp() BETWEEN created_at + interval '1 s' AND lease_until - interval '0.8 s'";
        database.until(&format!("SELECT {is_renewed} {ATTEMPT}"), "true").await;
        webhook(&database).await;
    };
    pay(&database, Duration::from_secs(1), late_webhook, true).await.unwrap();
    assert_eq!(database.take_orders().await, ["credit"]);
}

#[tokio::test]
async fn record_after_a_long_call_commits() {
    let database = Database::new(1).await;
    pay(&database, SHORT_LEASE, until_first_lease_has_ended(&database), true).await.unwrap();
    assert_eq!(database.take_orders().await, ["credit"]);
}
