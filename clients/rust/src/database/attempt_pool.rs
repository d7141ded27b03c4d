//! The connections of attempt mode. If handlers could exhaust them, no lease would be renewed and no response stored.

use std::sync::{Arc, OnceLock};

use futures_util::future::{Either, select};
use sqlx::PgPool;
use tokio::sync::{Semaphore, SemaphorePermit, oneshot};
use tokio::time::timeout;

const MAX_CONNECTIONS: u32 = 4;

/// Created by the first request. Dropping the sender ends the task that closes the pool with the application's.
#[derive(Clone, Default)]
pub(crate) struct DerivedPool(Arc<OnceLock<(PgPool, oneshot::Sender<()>)>>);

impl DerivedPool {
    /// Returns a small pool with the current settings of the application's pool. The first call creates it.
    pub fn get(&self, application: &PgPool) -> PgPool {
        // The statement cache is turned on, even if the application has disabled it. Without a cache, sqlx parses and
        // binds separately, and a pooler could use two connections for that.
        let settings = (*application.connect_options()).clone().statement_cache_capacity(32);
        let (pool, _) = self.0.get_or_init(|| {
            // A statement that finds its connection closed is retried, which saves the round trip of a test.
            let options = application.options().clone().test_before_acquire(false);
            let pool = options.min_connections(0).max_connections(MAX_CONNECTIONS).connect_lazy_with(settings.clone());
            let (closed, own) = (application.close_event(), pool.clone());
            let (in_use, dropped) = oneshot::channel();
            tokio::spawn(async move {
                if let Either::Left(_) = select(closed, dropped).await {
                    own.close().await;
                }
            });
            (pool, in_use)
        });
        // The application may have rotated its password.
        pool.set_connect_options(settings);
        pool.clone()
    }
}

/// Limits concurrent claims to one fewer than the pool's connections. Otherwise a renewal would wait behind a whole burst
/// of new requests and replays.
#[derive(Clone, Default)]
pub(crate) struct ClaimSlots(Arc<OnceLock<Semaphore>>);

impl ClaimSlots {
    /// Waits for a slot as long as `pool` waits for a connection.
    pub async fn acquire(&self, pool: &PgPool) -> sqlx::Result<SemaphorePermit<'_>> {
        let options = pool.options();
        let slots = self.0.get_or_init(|| Semaphore::new(options.get_max_connections().max(2) as usize - 1));
        let acquired = timeout(options.get_acquire_timeout(), slots.acquire()).await;
        acquired.ok().and_then(Result::ok).ok_or(sqlx::Error::PoolTimedOut)
    }
}
