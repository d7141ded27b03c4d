//! The attempts that this process is running, and the warning for a run whose outcome is unknown.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use tokio::sync::watch;

use crate::database::Key;

static RUNS: LazyLock<watch::Sender<BTreeMap<u64, Arc<Entry>>>> = LazyLock::new(Default::default);

struct Entry {
    key: Key,
    warned: AtomicBool,
    /// True while the run waits for another worker that holds the key.
    is_waiting: AtomicBool,
}

impl Entry {
    fn warn(&self, reason: &str) {
        if !self.warned.swap(true, Relaxed) {
            let (key, reason) = (describe(&self.key), quote(reason));
            tracing::warn!("idempotency key has no outcome: {key} reason={reason}");
        }
    }
}

/// A run, from before its claim until its outcome is recorded. [`drain_attempts`] waits until this is dropped.
pub(crate) struct Running {
    id: u64,
    entry: Arc<Entry>,
    is_open: AtomicBool,
}

impl Running {
    pub fn new(key: &Key) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let id = COUNT.fetch_add(1, Relaxed);
        let entry = Arc::new(Entry { key: key.clone(), warned: false.into(), is_waiting: false.into() });
        RUNS.send_modify(|runs| drop(runs.insert(id, Arc::clone(&entry))));
        Self { id, entry, is_open: false.into() }
    }

    /// A run is open from the commit of its claim until it has finished or released the attempt.
    pub fn set_open(&self, is_open: bool) {
        self.is_open.store(is_open, Relaxed);
        self.entry.is_waiting.store(false, Relaxed);
    }

    pub fn set_waiting(&self) {
        self.entry.is_waiting.store(true, Relaxed);
    }

    pub fn is_open(&self) -> bool {
        self.is_open.load(Relaxed)
    }

    /// Logs the key, once per run. `reason` must not contain a body or the application's error.
    pub fn warn(&self, reason: &str) {
        self.entry.warn(reason);
    }
}

impl Drop for Running {
    /// Unregisters the run, and warns if its outcome was not recorded, as when the runtime shuts down first.
    fn drop(&mut self) {
        if self.is_open() {
            self.warn("the outcome could not be recorded");
        }
        RUNS.send_modify(|runs| drop(runs.remove(&self.id)));
    }
}

/// Waits until no attempt of this process is running or being recorded, for at most `timeout`. Returns the number of
/// attempts that remain, and logs a warning with each of their keys, unless another request holds it.
///
/// It covers [`attempt`](crate::attempt) and routes in attempt mode, also those that begin while it waits. axum's
/// graceful shutdown is not enough, because it does not wait for a request whose client has left. Call this after the
/// server has stopped accepting requests, and before you close the pool.
///
/// ```
/// use std::time::Duration;
///
/// async fn stop(pool: sqlx::PgPool) {
///     // close() would wait indefinitely for a connection that a remaining attempt holds.
///     if pg_idempotency::drain_attempts(Duration::from_secs(25)).await == 0 {
///         pool.close().await;
///     }
/// }
/// ```
pub async fn drain_attempts(timeout: Duration) -> usize {
    if tokio::time::timeout(timeout, RUNS.subscribe().wait_for(BTreeMap::is_empty)).await.is_ok() {
        return 0;
    }
    let remaining: Vec<_> = RUNS.borrow().values().cloned().collect();
    for entry in remaining.iter().filter(|entry| !entry.is_waiting.load(Relaxed)) {
        entry.warn("still running at the drain limit");
    }
    remaining.len()
}

/// Names a key in a log line.
pub(crate) fn describe(key: &Key) -> String {
    format!("operation={} scope={} key={}", quote(&key.operation), quote(&key.scope), quote(&key.key))
}

/// Returns a JSON string in printable ASCII, so that a client's key cannot forge a line or control a terminal.
pub(crate) fn quote(text: &str) -> String {
    let escape = |unit: u16| match u8::try_from(unit) {
        Ok(byte @ b' '..=b'~') => char::from(byte).into(),
        _ => format!("\\u{unit:04x}"),
    };
    serde_json::Value::from(text).to_string().encode_utf16().map(escape).collect()
}
