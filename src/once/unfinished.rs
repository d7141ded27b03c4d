//! What this transaction has open: an unfinished reservation cannot commit.
//!
//! A savepoint that is rolled back forgets the reservations made after it and opens those again
//! that were finished after it. Pure book-keeping; `pg::transaction` tells what happens.
//!
//! Reservations have a log of what was done to them, in which each subtransaction that did
//! something has a mark where it began: to roll it back is to undo the log down to its mark, and to
//! commit it is to forget the mark. The cost of either does not depend on how much else is open.

use crate::error::{Error, Result};
use crate::identity::OwnedIdentity;
use crate::pg::memory::allocator;
use core::cell::RefCell;
use std::collections::{BTreeMap, HashMap};

/// A subtransaction, or the transaction itself, by Postgres's number.
pub type SubTransactionId = u32;

/// Why an identity is open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReservationKind {
    /// Its effect is running further up.
    Running,
    /// It was reserved, and is to be completed or refused.
    Reserved,
}

/// A running effect. Effects nest as calls do.
#[derive(Debug)]
struct RunningEffect {
    identity: OwnedIdentity,
    created_in: SubTransactionId,
    number: u64,
}

/// What was done to a reservation, by its number.
#[derive(Debug)]
enum ReservationEvent {
    Opened(u64),
    Finished(u64, OwnedIdentity),
}

/// Where in the log a subtransaction began to do something.
#[derive(Debug)]
struct SubtransactionMark {
    subtransaction: SubTransactionId,
    log: usize,
}

#[derive(Debug, Default)]
struct Reservations {
    running: Vec<RunningEffect>,
    /// Those that are open, by number.
    open: BTreeMap<u64, OwnedIdentity>,
    /// The numbers under which an identity is open: more than one only where its record was
    /// deleted in between.
    numbers: HashMap<OwnedIdentity, Vec<u64>>,
    /// How often an identity was finished.
    finished: HashMap<OwnedIdentity, usize>,
    log: Vec<ReservationEvent>,
    marks: Vec<SubtransactionMark>,
    /// Counts what was opened in the transaction.
    opened: u64,
}

thread_local! {
    static RESERVATIONS: RefCell<Reservations> = RefCell::default();
}

impl Reservations {
    /// Allocates for one more event before anything changes, so that 53200 leaves the state consistent.
    fn make_room(&mut self) {
        allocator::reserve(|| {
            self.numbers.try_reserve(1)?;
            self.finished.try_reserve(1)?;
            self.log.try_reserve(1)?;
            self.marks.try_reserve(1)
        });
    }

    fn record(&mut self, event: ReservationEvent, subtransaction: SubTransactionId) {
        let is_marked = self
            .marks
            .last()
            .is_some_and(|mark| mark.subtransaction == subtransaction);
        if !is_marked {
            self.marks.push(SubtransactionMark {
                subtransaction,
                log: self.log.len(),
            });
        }
        self.log.push(event);
    }

    fn add(&mut self, number: u64, identity: OwnedIdentity) {
        self.numbers
            .entry(identity.clone())
            .or_default()
            .push(number);
        self.open.insert(number, identity);
    }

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

    fn finish(&mut self, identity: &OwnedIdentity, subtransaction: SubTransactionId) -> bool {
        let number = self
            .numbers
            .get(identity)
            .and_then(|numbers| numbers.last());
        let Some(&number) = number else {
            return false;
        };
        self.make_room();
        let Some(identity) = self.remove(number) else {
            return false;
        };
        *self.finished.entry(identity.clone()).or_default() += 1;
        self.record(ReservationEvent::Finished(number, identity), subtransaction);
        true
    }

    fn undo(&mut self, event: ReservationEvent) {
        match event {
            ReservationEvent::Opened(number) => {
                self.remove(number);
            }
            ReservationEvent::Finished(number, identity) => {
                if let Some(times) = self.finished.get_mut(&identity) {
                    *times -= 1;
                    if *times == 0 {
                        self.finished.remove(&identity);
                    }
                }
                self.add(number, identity);
            }
        }
    }

    fn roll_back(&mut self, subtransaction: SubTransactionId) {
        self.running
            .retain(|running| running.created_in != subtransaction);
        if let Some(mark) = self
            .marks
            .pop_if(|mark| mark.subtransaction == subtransaction)
        {
            while self.log.len() > mark.log {
                if let Some(event) = self.log.pop() {
                    self.undo(event);
                }
            }
        }
    }

    fn commit(&mut self, subtransaction: SubTransactionId, parent: SubTransactionId) {
        for running in &mut self.running {
            if running.created_in == subtransaction {
                running.created_in = parent;
            }
        }
        let ended = self
            .marks
            .pop_if(|mark| mark.subtransaction == subtransaction);
        let parent_is_marked = self
            .marks
            .last()
            .is_some_and(|mark| mark.subtransaction == parent);
        if let Some(mark) = ended.filter(|_| !parent_is_marked) {
            self.marks.push(SubtransactionMark {
                subtransaction: parent,
                ..mark
            });
        }
    }

    fn is_busy(&self) -> bool {
        !self.running.is_empty() || !self.open.is_empty()
    }

    fn check(&self) -> Result<()> {
        match self.running.len() + self.open.len() {
            0 => Ok(()),
            open => Err(Error::Unfinished(open)),
        }
    }
}

/// Opens an identity.
pub fn open(identity: OwnedIdentity, how: ReservationKind, subtransaction: SubTransactionId) {
    RESERVATIONS.with_borrow_mut(|reservations| {
        reservations.opened += 1;
        let number = reservations.opened;
        match how {
            ReservationKind::Running => reservations.running.push(RunningEffect {
                identity,
                created_in: subtransaction,
                number,
            }),
            ReservationKind::Reserved => {
                reservations.make_room();
                reservations.add(number, identity);
                reservations.record(ReservationEvent::Opened(number), subtransaction);
            }
        }
    });
}

/// Closes the identity whose effect has just ended.
pub fn close_running() {
    RESERVATIONS.with_borrow_mut(|reservations| reservations.running.pop());
}

/// Whether anything is open at all.
pub fn is_busy() -> bool {
    RESERVATIONS.with_borrow(Reservations::is_busy)
}

/// Why an identity is open, if it is.
pub fn is_open(identity: &OwnedIdentity) -> Option<ReservationKind> {
    RESERVATIONS.with_borrow(|reservations| {
        let is_this = |running: &RunningEffect| running.identity == *identity;
        if reservations.running.iter().any(is_this) {
            Some(ReservationKind::Running)
        } else {
            let is_reserved = reservations.numbers.contains_key(identity);
            is_reserved.then_some(ReservationKind::Reserved)
        }
    })
}

/// Marks a reservation as finished; answers false where there is none.
pub fn finish(identity: &OwnedIdentity, subtransaction: SubTransactionId) -> bool {
    RESERVATIONS.with_borrow_mut(|reservations| reservations.finish(identity, subtransaction))
}

/// Whether this transaction has reserved and finished an identity.
pub fn has_finished(identity: &OwnedIdentity) -> bool {
    RESERVATIONS.with_borrow(|reservations| reservations.finished.contains_key(identity))
}

/// The only reservation that is open, or how many are.
pub fn only_reserved() -> core::result::Result<OwnedIdentity, usize> {
    RESERVATIONS.with_borrow(|reservations| {
        let mut open = reservations.open.values();
        match (open.next(), open.len()) {
            (Some(identity), 0) => Ok(identity.clone()),
            (first, more) => Err(usize::from(first.is_some()) + more),
        }
    })
}

/// The current identity: the innermost running effect, or the latest reservation.
pub fn current() -> Option<OwnedIdentity> {
    RESERVATIONS.with_borrow(|reservations| {
        let running = reservations.running.last();
        let reserved = reservations.open.last_key_value();
        match (running, reserved) {
            (Some(running), Some((number, identity))) if *number > running.number => {
                Some(identity.clone())
            }
            (Some(running), _) => Some(running.identity.clone()),
            (None, reserved) => reserved.map(|(_, identity)| identity.clone()),
        }
    })
}

/// The end of a subtransaction.
pub fn subtransaction_ended(
    subtransaction: SubTransactionId,
    committed_into: Option<SubTransactionId>,
) {
    RESERVATIONS.with_borrow_mut(|reservations| match committed_into {
        Some(parent) => reservations.commit(subtransaction, parent),
        None => reservations.roll_back(subtransaction),
    });
}

/// Refuses the end of a transaction that has something open.
pub fn check() -> Result<()> {
    RESERVATIONS.with_borrow(Reservations::check)
}

/// The end of a transaction.
pub fn clear() {
    RESERVATIONS.with_borrow_mut(|reservations| {
        // Most transactions have nothing here; what one of thousands has taken is given back.
        if reservations.opened > 0 {
            *reservations = Reservations::default();
        }
    });
}

#[cfg(test)]
mod tests;
