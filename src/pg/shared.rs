//! Memory that all sessions of the server share: numbers that each reads and changes as it likes.
//!
//! It begins as zeros, and again so when the server starts, also after a crash.

mod segment;

use crate::pg::syscache;
use core::cell::{Cell, OnceCell};
use pgrx::pg_sys;
use std::time::{Duration, Instant};

pub use segment::{reserve, Words, WORDS};

/// How long a session that got no memory goes without: the shortage may be over, and to ask costs more than
/// a call should.
const PAUSE: Duration = Duration::from_secs(1);

/// The numbers, or why there are none. A server that has no memory left must not fail a call for it.
pub fn words() -> Result<&'static Words, &'static str> {
    thread_local! {
        static WORDS: OnceCell<&'static Words> = const { OnceCell::new() };
        /// When none were got, and why.
        static REFUSED: Cell<Option<(Instant, &'static str)>> = const { Cell::new(None) };
    }
    if let Some(words) = WORDS.with(|known| known.get().copied()) {
        return Ok(words);
    }
    match REFUSED.get() {
        Some((at, reason)) if at.elapsed() < PAUSE => Err(reason),
        _ => segment::attach()
            .map(|words| WORDS.with(|known| *known.get_or_init(|| words)))
            .inspect_err(|&reason| REFUSED.set(Some((Instant::now(), reason)))),
    }
}

/// The database of this session.
pub fn database() -> u32 {
    // SAFETY: reads a variable of the backend.
    unsafe { pg_sys::MyDatabaseId }.to_u32()
}

pub fn database_exists(oid: u32) -> bool {
    syscache::with_row(pg_sys::SysCacheIdentifier::DATABASEOID, oid.into(), |_| ()).is_some()
}
