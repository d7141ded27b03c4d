//! The plan of one transaction. It is generated in advance, so that a retry makes the same calls.

use std::collections::VecDeque;

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom;

use crate::attempts::Held;
use crate::faults::{Fault, Faults};
use crate::work::Work;

/// A client's recent calls, which it may retry, and the attempts that it holds.
#[derive(Default)]
pub struct Memory {
    sent: VecDeque<Work>,
    held: Vec<Held>,
}

/// How many recent calls (`REMEMBERED`) and attempts (`HELD`) a client keeps.
const REMEMBERED: usize = 20;
const HELD: usize = 4;
/// The probability that a call is a retry.
const RETRIES: f64 = 0.3;

impl Memory {
    pub fn sent(&mut self, work: &Work) {
        self.sent.push_back(work.clone());
        if self.sent.len() > REMEMBERED {
            self.sent.pop_front();
        }
    }

    pub fn acquired(&mut self, held: Held) {
        if self.held.len() == HELD {
            self.held.remove(0);
        }
        self.held.push(held);
    }

    fn work(&self, rng: &mut StdRng, transaction: usize) -> Work {
        let again = if rng.random_bool(RETRIES) {
            self.sent.iter().choose(rng).cloned()
        } else {
            None
        };
        again.unwrap_or_else(|| Work::random(rng, transaction, &self.held))
    }
}

#[derive(Clone, Debug)]
pub struct Plan {
    /// Whether the plan is a single call in autocommit mode.
    pub is_single: bool,
    pub level: &'static str,
    pub steps: Vec<Step>,
    pub ending: Ending,
}

#[derive(Clone, Debug)]
pub struct Step {
    pub work: Work,
    pub savepoint: Option<Savepoint>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Savepoint {
    Released,
    RolledBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Commit,
    Rollback,
    /// Two-phase commit.
    Prepare,
    /// Drops the connection this many microseconds after sending the last call or, for `VanishInCommit`, the COMMIT.
    VanishInCall(u64),
    VanishInCommit(u64),
}

impl Plan {
    pub fn single(work: Work) -> Self {
        let steps = vec![Step {
            work,
            savepoint: None,
        }];
        Self {
            is_single: true,
            level: "READ COMMITTED",
            steps,
            ending: Ending::Commit,
        }
    }

    pub fn random(rng: &mut StdRng, transaction: usize, memory: &Memory, faults: &Faults) -> Self {
        let mut plan = Self::draw(rng, transaction, memory);
        let vanishes = matches!(
            plan.ending,
            Ending::VanishInCall(_) | Ending::VanishInCommit(_)
        );
        if vanishes && !faults.contains(Fault::Vanish) {
            plan.ending = Ending::Commit;
        }
        plan
    }

    fn draw(rng: &mut StdRng, transaction: usize, memory: &Memory) -> Self {
        if rng.random_bool(0.4) {
            let mut plan = Self::single(memory.work(rng, transaction));
            if rng.random_bool(0.03) {
                plan.ending = Ending::VanishInCall(rng.random_range(0..3000));
            }
            return plan;
        }
        let level = match rng.random_range(0..10) {
            0..6 => "READ COMMITTED",
            6..8 => "REPEATABLE READ",
            _ => "SERIALIZABLE",
        };
        let mut steps: Vec<Step> = (0..rng.random_range(1..=4))
            .map(|_| Step {
                work: memory.work(rng, transaction),
                savepoint: savepoint(rng),
            })
            .collect();
        // Retries a call within the transaction. The original may have been rolled back to a savepoint.
        if rng.random_bool(0.3) {
            let again = steps[rng.random_range(0..steps.len())].work.clone();
            steps.push(Step {
                work: again,
                savepoint: savepoint(rng),
            });
        }
        let ending = match rng.random_range(0..100) {
            0..72 => Ending::Commit,
            72..78 => Ending::Prepare,
            78..92 => Ending::Rollback,
            92..96 => Ending::VanishInCall(rng.random_range(0..3000)),
            _ => Ending::VanishInCommit(rng.random_range(0..600)),
        };
        Self {
            is_single: false,
            level,
            steps,
            ending,
        }
    }
}

fn savepoint(rng: &mut StdRng) -> Option<Savepoint> {
    match rng.random_range(0..10) {
        0..2 => Some(Savepoint::RolledBack),
        2..4 => Some(Savepoint::Released),
        _ => None,
    }
}
