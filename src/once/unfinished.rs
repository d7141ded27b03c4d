//! Tracks the transaction's running effects and open reservations, so that an unfinished reservation cannot commit.
//!
//! Rolling back to a savepoint drops the reservations created after it, and reopens those finished after it. This
//! module only keeps the state; the callbacks in `pg::transaction` report transaction events to it.
//!
//! Changes to reservations go into an undo log, and a subtransaction's first change sets a mark in that log. A rollback
//! undoes the log back to the mark, and a commit merges the mark into the parent's. The cost of either is independent
//! of the number of other open reservations.

use crate::error::{Error, Result};
use crate::identity::{Identity, OwnedIdentity};
use crate::pg::memory::allocator;
use core::cell::RefCell;
use core::mem::ManuallyDrop;
use std::collections::{BTreeMap, HashMap, HashSet};

/// PostgreSQL's `SubTransactionId`. The top-level transaction has such an ID too.
pub type SubTransactionId = u32;

/// The reason why this transaction holds a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationKind {
    /// The key's effect is running, further up the call stack.
    Running,
    /// `reserve_request` has reserved the key, and the request has not been completed or refused yet.
    Reserved,
}

#[derive(Debug)]
enum EffectKeys {
    One(OwnedIdentity),
    Batch(HashSet<OwnedIdentity>),
}

/// An effect that is currently running. Effects can nest, so they are kept on a stack.
#[derive(Debug)]
struct RunningEffect {
    keys: EffectKeys,
    created_in: SubTransactionId,
    /// The sequence number, which orders effects and reservations by their start.
    number: u64,
}

/// An undo log entry: the reservation with this sequence number was opened or finished.
#[derive(Debug)]
enum ReservationEvent {
    Opened(u64),
    Finished(u64, OwnedIdentity),
}

/// The index of a subtransaction's first entry in the undo log. Rolling the subtransaction back undoes that entry and
/// all later ones.
#[derive(Debug)]
struct SubtransactionMark {
    subtransaction: SubTransactionId,
    log_index: usize,
}

#[derive(Debug, Default)]
struct Reservations {
    running: Vec<RunningEffect>,
    /// The keys that `reserve_request` has reserved and that are not yet completed or refused, by sequence number.
    open: BTreeMap<u64, OwnedIdentity>,
    /// The reverse index of `open`: the sequence numbers of each key's open reservations. A key has more than one only
    /// if its record was deleted and the key was reserved again in this transaction.
    numbers: HashMap<OwnedIdentity, Vec<u64>>,
    /// For each key, the number of its reservations that this transaction has completed or refused. A key can be
    /// reserved again after its record is deleted, and a rollback to a savepoint must undo only the later completions.
    finished: HashMap<OwnedIdentity, usize>,
    log: Vec<ReservationEvent>,
    marks: Vec<SubtransactionMark>,
    /// The last sequence number assigned to an effect or reservation in this transaction.
    last_number: u64,
}

thread_local! {
    /// Never dropped, because transaction callbacks can use it after `exit()` has run the destructors.
    static RESERVATIONS: RefCell<ManuallyDrop<Reservations>> = RefCell::default();
}

impl Reservations {
    /// Preallocates the collections for one more reservation or completion. Call it before changing any of them, so
    /// that an out-of-memory error leaves them consistent.
    fn preallocate(&mut self) {
        allocator::reserve(|| {
            self.numbers.try_reserve(1)?;
            self.finished.try_reserve(1)?;
            self.log.try_reserve(1)?;
            self.marks.try_reserve(1)
        });
    }

    /// Whether the latest mark in the undo log belongs to `subtransaction`.
    fn has_last_mark(&self, subtransaction: SubTransactionId) -> bool {
        let last = self.marks.last();
        last.is_some_and(|mark| mark.subtransaction == subtransaction)
    }

    /// Appends an event to the undo log, and sets a mark if it is the subtransaction's first.
    fn log_event(&mut self, event: ReservationEvent, subtransaction: SubTransactionId) {
        if !self.has_last_mark(subtransaction) {
            self.marks.push(SubtransactionMark {
                subtransaction,
                log_index: self.log.len(),
            });
        }
        self.log.push(event);
    }

    /// Adds a reservation to `open` and to its reverse index, without writing to the undo log.
    fn add(&mut self, number: u64, identity: OwnedIdentity) {
        self.numbers
            .entry(identity.clone())
            .or_default()
            .push(number);
        self.open.insert(number, identity);
    }

    /// Reverses [`Self::add`]. Returns the key of the reservation, or `None` if it was not open.
    fn remove(&mut self, number: u64) -> Option<OwnedIdentity> {
        let identity = self.open.remove(&number)?;
        if let Some(numbers) = self.numbers.get_mut(&identity) {
            numbers.retain(|other| *other != number);
            if numbers.is_empty() {
                self.numbers.remove(&identity);
            }
        }
        Some(identity)
    }

    /// Moves the key's latest open reservation to `finished`. Returns false if the key has no open reservation.
    fn finish(&mut self, identity: &OwnedIdentity, subtransaction: SubTransactionId) -> bool {
        let numbers = self.numbers.get(identity);
        let Some(&number) = numbers.and_then(|numbers| numbers.last()) else {
            return false;
        };
        self.preallocate();
        let Some(identity) = self.remove(number) else {
            return false; // Not reached: `numbers` lists only open reservations.
        };
        *self.finished.entry(identity.clone()).or_default() += 1;
        self.log_event(ReservationEvent::Finished(number, identity), subtransaction);
        true
    }

    /// Reverses a log entry: drops a reservation that was opened, or reopens one that was finished.
    fn undo(&mut self, event: ReservationEvent) {
        match event {
            ReservationEvent::Opened(number) => {
                self.remove(number);
            }
            ReservationEvent::Finished(number, identity) => {
                if let Some(count) = self.finished.get_mut(&identity) {
                    *count -= 1;
                    if *count == 0 {
                        self.finished.remove(&identity);
                    }
                }
                self.add(number, identity);
            }
        }
    }

    /// Drops the subtransaction's running effects, and undoes its entries in the undo log.
    fn roll_back(&mut self, subtransaction: SubTransactionId) {
        self.running
            .retain(|running| running.created_in != subtransaction);
        if let Some(mark) = self
            .marks
            .pop_if(|mark| mark.subtransaction == subtransaction)
        {
            while self.log.len() > mark.log_index {
                if let Some(event) = self.log.pop() {
                    self.undo(event);
                }
            }
        }
    }

    /// Passes the subtransaction's running effects and undo log entries to `parent`. If the parent already has a mark,
    /// that earlier mark covers the entries.
    fn commit(&mut self, subtransaction: SubTransactionId, parent: SubTransactionId) {
        for running in &mut self.running {
            if running.created_in == subtransaction {
                running.created_in = parent;
            }
        }
        let own_mark = self
            .marks
            .pop_if(|mark| mark.subtransaction == subtransaction);
        let parent_is_marked = self.has_last_mark(parent);
        if let Some(mark) = own_mark.filter(|_| !parent_is_marked) {
            self.marks.push(SubtransactionMark {
                subtransaction: parent,
                ..mark
            });
        }
    }

    fn has_any(&self) -> bool {
        !self.running.is_empty() || !self.open.is_empty()
    }

    fn check(&self) -> Result<()> {
        match self.running.len() + self.open.len() {
            0 => Ok(()),
            count => Err(Error::unfinished(count)),
        }
    }
}

/// Records that `subtransaction` has reserved a key, or has started to run the key's effect.
pub fn open(identity: OwnedIdentity, kind: ReservationKind, subtransaction: SubTransactionId) {
    RESERVATIONS.with_borrow_mut(|reservations| {
        reservations.last_number += 1;
        let number = reservations.last_number;
        match kind {
            ReservationKind::Running => reservations.running.push(RunningEffect {
                keys: EffectKeys::One(identity),
                created_in: subtransaction,
                number,
            }),
            ReservationKind::Reserved => {
                reservations.preallocate();
                reservations.add(number, identity);
                reservations.log_event(ReservationEvent::Opened(number), subtransaction);
            }
        }
    });
}

/// Records that `subtransaction` has started to run one effect for all these keys.
pub fn open_batch<'a>(
    identities: impl ExactSizeIterator<Item = Identity<'a>>,
    subtransaction: SubTransactionId,
) {
    let mut keys = HashSet::new();
    allocator::reserve(|| keys.try_reserve(identities.len()));
    keys.extend(identities.map(Identity::to_owned));
    RESERVATIONS.with_borrow_mut(|reservations| {
        reservations.last_number += 1;
        let number = reservations.last_number;
        reservations.running.push(RunningEffect {
            keys: EffectKeys::Batch(keys),
            created_in: subtransaction,
            number,
        });
    });
}

/// Removes the innermost running effect, which has just returned.
pub fn close_running() {
    RESERVATIONS.with_borrow_mut(|reservations| reservations.running.pop());
}

/// Whether this transaction has a running effect or an open reservation.
fn has_any() -> bool {
    RESERVATIONS.with_borrow(|reservations| reservations.has_any())
}

/// Returns how this transaction holds the key, or `None` if it has no running effect or open reservation for it.
pub fn held_as(identity: Identity<'_>) -> Option<ReservationKind> {
    // Most calls run with nothing held, and need not copy the identity.
    if !has_any() {
        return None;
    }
    let identity = identity.to_owned();
    RESERVATIONS.with_borrow(|reservations| {
        let has_identity = |running: &RunningEffect| match &running.keys {
            EffectKeys::One(key) => *key == identity,
            EffectKeys::Batch(keys) => keys.contains(&identity),
        };
        if reservations.running.iter().any(has_identity) {
            Some(ReservationKind::Running)
        } else {
            let is_reserved = reservations.numbers.contains_key(&identity);
            is_reserved.then_some(ReservationKind::Reserved)
        }
    })
}

/// Marks the key's latest open reservation as completed or refused. Returns false if the key has no open reservation.
pub fn finish(identity: &OwnedIdentity, subtransaction: SubTransactionId) -> bool {
    RESERVATIONS.with_borrow_mut(|reservations| reservations.finish(identity, subtransaction))
}

/// Whether this transaction has reserved the key with `reserve_request`, and then completed or refused the request.
pub fn has_finished(identity: &OwnedIdentity) -> bool {
    RESERVATIONS.with_borrow(|reservations| reservations.finished.contains_key(identity))
}

/// Returns the scope, operation and key of the transaction's only open reservation. If there are none or several, the
/// error is the number of open reservations.
pub fn only_reserved() -> core::result::Result<OwnedIdentity, usize> {
    RESERVATIONS.with_borrow(|reservations| {
        let mut open = reservations.open.values();
        match (open.len(), open.next()) {
            (1, Some(identity)) => Ok(identity.clone()),
            (count, _) => Err(count),
        }
    })
}

/// Returns the scope, operation and key that `current_request` reports: those of the innermost running effect or of the
/// latest open reservation, whichever began later. The effect of a batch has no single key, and does not count.
pub fn current() -> Option<OwnedIdentity> {
    RESERVATIONS.with_borrow(|reservations| {
        let mut effects = reservations.running.iter().rev();
        let running = effects.find_map(|running| match &running.keys {
            EffectKeys::One(identity) => Some((&running.number, identity)),
            EffectKeys::Batch(_) => None,
        });
        let candidates = running
            .into_iter()
            .chain(reservations.open.last_key_value());
        let (_, latest) = candidates.max_by_key(|&(number, _)| number)?;
        Some(latest.clone())
    })
}

/// Called at the end of a subtransaction. `committed_into` is its parent, or `None` if it was rolled back.
pub fn subtransaction_ended(
    subtransaction: SubTransactionId,
    committed_into: Option<SubTransactionId>,
) {
    RESERVATIONS.with_borrow_mut(|reservations| match committed_into {
        Some(parent) => reservations.commit(subtransaction, parent),
        None => reservations.roll_back(subtransaction),
    });
}

/// Called before commit or PREPARE. Fails with 55000 if an effect is running or a reservation is open.
pub fn check() -> Result<()> {
    RESERVATIONS.with_borrow(|reservations| reservations.check())
}

/// Discards all tracked state. Called at the end of a transaction.
pub fn clear() {
    RESERVATIONS.with_borrow_mut(|reservations| {
        // Most transactions run no effect and reserve no key, so they have nothing to reset. Replacing the whole value
        // also frees the memory of its collections.
        if reservations.last_number > 0 {
            **reservations = Reservations::default();
        }
    });
}

#[cfg(test)]
mod tests;
