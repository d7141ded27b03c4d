//! The call counters' array of atomic words in shared memory. It is zeroed at every server start, also after a crash.

mod segment;

use crate::pg::syscache;
use core::cell::{Cell, OnceCell};
use pgrx::pg_sys;
use std::time::{Duration, Instant};

pub use segment::{Words, reserve};

/// How long to wait before retrying a failed allocation of the segment, which is too expensive to repeat on every call.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Returns the array in shared memory, or the reason why it is unavailable. A shortage of shared memory raises no
/// error, because the array holds only statistics and the call must succeed without them.
pub fn words() -> Result<&'static Words, &'static str> {
    thread_local! {
        static WORDS: OnceCell<&'static Words> = const { OnceCell::new() };
        /// When and why attaching to the shared memory last failed.
        static LAST_FAILURE: Cell<Option<(Instant, &'static str)>> = const { Cell::new(None) };
    }
    if let Some(words) = WORDS.with(|cell| cell.get().copied()) {
        return Ok(words);
    }
    match LAST_FAILURE.get() {
        Some((failed_at, reason)) if failed_at.elapsed() < RETRY_INTERVAL => Err(reason),
        _ => segment::attach()
            .map(|words| WORDS.with(|cell| *cell.get_or_init(|| words)))
            .inspect_err(|&reason| LAST_FAILURE.set(Some((Instant::now(), reason)))),
    }
}

/// The OID of this session's database.
pub fn database() -> u32 {
    // SAFETY: reads a backend-local variable.
    unsafe { pg_sys::MyDatabaseId }.to_u32()
}

pub fn database_exists(oid: u32) -> bool {
    syscache::with_row(pg_sys::SysCacheIdentifier::DATABASEOID, oid.into(), |_| ()).is_some()
}
