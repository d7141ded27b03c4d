//! How calls ended, counted for each operation in memory that all sessions share: to count is to add one to
//! a number, so that nothing is written and nobody is waited for. A call counts what it has decided, whatever
//! becomes of its transaction.
//!
//! The memory is divided into slots. An operation of a database gets the first free one, and has it until the
//! server restarts. Where none is left, operations are counted together in the last slot.
//! `tests/life/counters_in_shared_memory.sh` shows that sessions side by side lose no count.

#[cfg(test)]
mod tests;

use crate::pg::shared::{self, Words};
use crate::pg::transaction;
use crate::settings;
use core::cell::RefCell;
use core::sync::atomic::AtomicU64;
use core::sync::atomic::Ordering::*;
use std::collections::HashMap;

/// What is counted of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Count {
    /// It performed its effect.
    Executed,
    /// It was answered from a record that was finished so many microseconds before.
    Replayed(i64),
    /// Its effect ended in a refusal.
    Refused,
    /// Its key was used for another request.
    Mismatched,
    /// Its key was abandoned, or its record purged.
    Gone,
    /// Another transaction held its key, and it waited.
    Waited,
    /// Another transaction or a live attempt held its key, and it would not wait longer.
    InProgress,
    /// It had no key, and performed its effect: counted as that, too.
    WithoutKey,
}

/// How many kinds there are, but for the last one, which came later.
pub const KINDS: usize = 7;

impl Count {
    fn kind(self) -> usize {
        match self {
            Count::Executed => 0,
            Count::Replayed(_) => 1,
            Count::Refused => 2,
            Count::Mismatched => 3,
            Count::Gone => 4,
            Count::Waited => 5,
            Count::InProgress => 6,
            Count::WithoutKey => WITHOUT_KEY - COUNTS,
        }
    }
}

/// What was counted of an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counted {
    /// None where it is what all operations without a slot were counted as.
    pub operation: Option<Vec<u8>>,
    /// Since when.
    pub since: i64,
    /// By kind, in the order of [`Count`].
    pub counts: [u64; KINDS],
    /// How old the oldest record was that answered a call, in microseconds.
    pub oldest_replay: u64,
    pub without_key: u64,
}

// The numbers of a slot. Sessions of 0.1.0 may use the same memory until the last of them has ended.
/// Zero where the slot is free, odd while it is being given to an operation.
const STATE: usize = 0;

/// The database, and how long the operation's name is.
const OWNER: usize = 1;

/// When the slot was last used. 0.1.0 gives one that was idle to another operation.
const USED_AT: usize = 2;

const ALWAYS_IN_USE: u64 = i64::MAX as u64;

const SINCE: usize = 3;

const COUNTS: usize = 4;

const OLDEST_REPLAY: usize = COUNTS + KINDS;

const NAME: usize = OLDEST_REPLAY + 1;

/// Enough for a name of 255 bytes.
const NAME_WORDS: usize = 32;

/// Behind all that 0.1.0 has.
const WITHOUT_KEY: usize = NAME + NAME_WORDS;

/// Whole lines of a processor's cache.
const SIZE: usize = 48;

const _: () = assert!(WITHOUT_KEY < SIZE);

/// The slots for operations, and the one for all others.
fn slots(memory: &[AtomicU64]) -> (impl ExactSizeIterator<Item = &[AtomicU64]>, &[AtomicU64]) {
    let (slots, others) = memory.split_at(memory.len() - SIZE);
    (slots.chunks_exact(SIZE), others)
}

/// Gives a slot to an operation, if it is free.
fn take(slot: &[AtomicU64], database: u32, operation: &[u8]) {
    if slot[STATE].compare_exchange(0, 1, Acquire, Relaxed).is_ok() {
        let owner = u64::from(database) << 32 | operation.len() as u64;
        slot[OWNER].store(owner, Relaxed);
        for (bytes, number) in operation.chunks(8).zip(&slot[NAME..WITHOUT_KEY]) {
            let mut word = [0; 8];
            word[..bytes.len()].copy_from_slice(bytes);
            number.store(u64::from_ne_bytes(word), Relaxed);
        }
        slot[USED_AT].store(ALWAYS_IN_USE, Relaxed);
        slot[STATE].store(2, Release);
    }
}

/// The operation that has a slot, if there is one, and its database.
fn operation_of(slot: &[AtomicU64]) -> Option<(u32, Vec<u8>)> {
    let state = loop {
        match slot[STATE].load(Acquire) {
            // Whoever takes it will be done in a moment.
            odd if !odd.is_multiple_of(2) => std::thread::yield_now(),
            state => break state,
        }
    };
    let owner = slot[OWNER].load(Relaxed);
    let name = slot[NAME..WITHOUT_KEY].iter();
    let name = name.flat_map(|word| word.load(Relaxed).to_ne_bytes());
    (state != 0).then(|| {
        (
            (owner >> 32) as u32,
            name.take(owner as u32 as usize).collect(),
        )
    })
}

/// The slots that a session has read, which are the first ones.
#[derive(Default)]
struct KnownSlots {
    /// Those of its database.
    by_operation: HashMap<Vec<u8>, usize>,
    read: usize,
}

impl KnownSlots {
    /// The slot of an operation, which gets one if any is left.
    fn find<'m>(
        &mut self,
        memory: &'m [AtomicU64],
        database: u32,
        operation: &[u8],
    ) -> &'m [AtomicU64] {
        let (mut slots, others) = slots(memory);
        if let Some(&at) = self.by_operation.get(operation) {
            return slots.nth(at).unwrap_or(others);
        }
        for slot in slots.skip(self.read) {
            take(slot, database, operation);
            slot[USED_AT].store(ALWAYS_IN_USE, Relaxed);
            let at = self.read;
            self.read += 1;
            if let Some((_, name)) = operation_of(slot).filter(|(of, _)| *of == database) {
                let is_found = name == operation;
                self.by_operation.insert(name, at);
                if is_found {
                    return slot;
                }
            }
        }
        others
    }
}

fn add(slot: &[AtomicU64], count: Count, now: i64) {
    slot[COUNTS + count.kind()].fetch_add(1, Relaxed);
    if slot[SINCE].load(Relaxed) == 0 {
        slot[SINCE].store(now as u64, Relaxed);
    }
    if let Count::Replayed(age) = count {
        let age = u64::try_from(age).unwrap_or(0);
        // Written only where it matters, since others read what lies beside it.
        if age > slot[OLDEST_REPLAY].load(Relaxed) {
            slot[OLDEST_REPLAY].fetch_max(age, Relaxed);
        }
    }
}

/// What was counted of a database's operations, and of those without a slot.
fn counted(memory: &[AtomicU64], database: u32) -> Vec<Counted> {
    let (slots, others) = slots(memory);
    slots
        .map_while(|slot| operation_of(slot).map(|owner| (slot, owner)))
        .filter(|(_, (of, _))| *of == database)
        .map(|(slot, (_, name))| (slot, Some(name)))
        .chain([(others, None)])
        .map(|(slot, operation)| Counted {
            operation,
            since: slot[SINCE].load(Relaxed) as i64,
            counts: core::array::from_fn(|kind| slot[COUNTS + kind].load(Relaxed)),
            oldest_replay: slot[OLDEST_REPLAY].load(Relaxed),
            without_key: slot[WITHOUT_KEY].load(Relaxed),
        })
        .filter(|counted| counted.since != 0)
        .collect()
}

thread_local! {
    static KNOWN: RefCell<KnownSlots> = RefCell::default();
}

/// Counts a call of an operation.
pub fn count(operation: &[u8], count: Count) {
    if !settings::counts_calls() {
        return;
    }
    if let Ok(memory) = shared::words() {
        let database = shared::database();
        let slot = KNOWN.with_borrow_mut(|known| known.find(memory, database, operation));
        add(slot, count, transaction::statement_start());
    }
}

/// What was counted in this database since the server has started, or why nothing was.
pub fn all() -> Result<Vec<Counted>, &'static str> {
    shared::words().map(|memory: &'static Words| counted(memory, shared::database()))
}
