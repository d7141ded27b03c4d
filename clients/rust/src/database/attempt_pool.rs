//! The connections of attempt mode. If handlers could exhaust them, no lease would be renewed and no response stored.

use std::collections::BTreeMap;
use std::ptr;
use std::sync::{Arc, Mutex, OnceLock, PoisonError, Weak};

use futures_util::future::{Either, select};
use sqlx::{Connection, PgPool};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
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

/// Closes the idle connections that the server has closed, unless the pool tests each connection itself. The pool hands
/// out the longest idle connection first, so the first one that responds ends the search.
pub(crate) async fn close_lost_connections(pool: &PgPool) {
    if pool.options().get_test_before_acquire() {
        return;
    }
    let search = async {
        while let Some(mut connection) = pool.try_acquire()
            && connection.ping().await.is_err()
        {
            drop(connection.detach());
        }
    };
    let _ = timeout(pool.options().get_acquire_timeout(), search).await;
}

/// The claim slots of the pools that have running claims, by the address of each pool's options, which its clones share.
static CLAIM_SLOTS: Mutex<BTreeMap<usize, Weak<Semaphore>>> = Mutex::new(BTreeMap::new());

/// Limits a pool's concurrent claims to one fewer than its connections. Otherwise a renewal would wait behind a whole
/// burst of new requests and replays. Waits for a slot as long as the pool waits for a connection.
pub(crate) async fn claim_slot(pool: &PgPool) -> sqlx::Result<OwnedSemaphorePermit> {
    let options = pool.options();
    let slots = {
        let mut pools = CLAIM_SLOTS.lock().unwrap_or_else(PoisonError::into_inner);
        pools.retain(|_, slots| slots.strong_count() > 0);
        let entry = pools.entry(ptr::from_ref(options).addr()).or_default();
        entry.upgrade().unwrap_or_else(|| {
            let slots = Arc::new(Semaphore::new(options.get_max_connections().max(2) as usize - 1));
            *entry = Arc::downgrade(&slots);
            slots
        })
    };
    let acquired = timeout(options.get_acquire_timeout(), slots.acquire_owned()).await;
    acquired.ok().and_then(Result::ok).ok_or(sqlx::Error::PoolTimedOut)
}
