//! Attempts with a busy pool, a lost connection or a concurrent call.

use std::time::Duration;

use pg_idempotency::axum::{IdempotencyLayer, Mode};
use pg_idempotency::{Attempt, Error, attempt};
use sqlx::Executor;

use crate::support::{Database, app, insert, key, keyed, send};

#[tokio::test]
async fn busy_pool_and_concurrent_call() {
    let database = Database::new(1).await;
    let call = async |current: Attempt| {
        let _busy = database.pool.acquire().await?;
        database.until("SELECT state FROM idempotency.find_attempt('ada', 'order:v1', 'k')", "expired").await;
        Ok(current.lease_lost())
    };
    let short = key("k").lease(Duration::from_millis(100));
    assert!(attempt(&database.pool, short, &(), call, async |_, _| Ok(())).await.unwrap().response);

    let call = async |_| {
        let rival = attempt(&database.pool, key("long"), &(), async |_| Ok(()), async |_, _| Ok(())).await;
        Ok(rival.unwrap_err().retry_after())
    };
    let long = key("long").lease(Duration::from_secs(3600));
    let retry_after = attempt(&database.pool, long, &(), call, async |_, _| Ok(())).await.unwrap().response;
    assert!((1800..=3600).contains(&retry_after.unwrap().as_secs()));
}

#[tokio::test]
async fn response_survives_a_lost_connection() {
    let database = Database::new(1).await;
    let pool = database.pool.options().clone().test_before_acquire(false);
    let pool = pool.connect_lazy_with((*database.pool.connect_options()).clone());
    let call = async |_| {
        while pool.num_idle() == 0 {
            database.observer.execute("SELECT").await?;
        }
        let others = "FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'app'";
        assert_eq!(database.text(&format!("SELECT pg_terminate_backend(pid, 60000) {others}")).await, "true");
        Ok(String::from("ch_1"))
    };
    attempt(&pool, key("idle"), &(), call, async |tx, id| Ok(insert(tx, id).await.map(drop)?)).await.unwrap();
    assert_eq!(database.take_orders().await, ["ch_1"]);

    for (name, statement) in [("lost", "SELECT pg_terminate_backend(pg_backend_pid())"), ("ended", "ROLLBACK")] {
        let failed = attempt(
            &pool,
            key(name),
            &(),
            async |_| Ok(String::from("ch_2")),
            async |tx, id| {
                let _ = tx.execute(statement).await;
                let _ = insert(tx, id).await;
                Ok(())
            },
        );
        let error: Error = failed.await.unwrap_err();
        assert_eq!(error.response::<String>().as_deref(), Some("ch_2"));
        assert!(error.to_string().starts_with("the provider was called") && !format!("{error:?}").contains("ch_2"));
        assert_eq!(
            (database.settled("order:v1", name).await, database.take_orders().await),
            ("unknown".into(), vec![])
        );
    }
}

#[tokio::test]
async fn handler_gets_no_connection_from_before_a_restart() {
    let database = Database::new(3).await;
    for is_tested in [true, false] {
        let pool = database.pool.options().clone().test_before_acquire(is_tested);
        let pool = pool.connect_lazy_with((*database.pool.connect_options()).clone());
        drop(futures_util::future::try_join_all([pool.acquire(), pool.acquire(), pool.acquire()]).await.unwrap());
        while pool.num_idle() < 3 {
            database.observer.execute("SELECT").await.unwrap();
        }
        let others = "FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'app'";
        database.text(&format!("SELECT count(pg_terminate_backend(pid)) {others}")).await;
        database.until(&format!("SELECT count(*) {others}"), "0").await;

        let layer = IdempotencyLayer::new(pool.clone(), |_| "ada").mode(Mode::Attempt);
        let handler = async move || insert(&mut *pool.acquire().await?, "lamp").await.map(drop);
        assert_eq!(send(&app(handler, layer), keyed(is_tested)).await.status, 200, "{is_tested}");
    }
}
