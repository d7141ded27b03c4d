//! The modeled state of a key of any kind, and how calls change it.

use super::Event;
use super::movement::Movement;
use crate::attempts::Attempt;
use crate::call::{Identity, Kind};
use crate::work::Work;

#[derive(Clone, Debug, PartialEq)]
pub enum State {
    Movement {
        key: Movement,
        /// Whether keys of this kind are purged during the run.
        is_purged: bool,
    },
    Attempt(Box<Attempt>),
    /// The highest accepted position.
    Stream(Option<i64>),
}

impl State {
    pub fn first(identity: &Identity, is_purged: bool) -> Self {
        match identity.kind {
            Kind::Attempt => Self::Attempt(Box::new(Attempt::new(identity))),
            Kind::Stream => Self::Stream(None),
            kind => Self::Movement {
                key: Movement::default(),
                is_purged: is_purged && kind == Kind::Deposit,
            },
        }
    }

    /// Whether a call that changes nothing now would also change nothing later. This does not hold for attempts:
    /// repeating the current checkpoint changes nothing, but it does after another checkpoint has intervened.
    pub fn is_monotonic(&self) -> bool {
        !matches!(self, Self::Attempt(_))
    }

    /// Returns the state after the event, or `None` if the event's result is impossible in this state.
    pub fn after(&self, event: &Event) -> Option<Self> {
        let outcome = event.outcome.as_ref();
        match (self, &event.work) {
            (Self::Movement { key, is_purged }, Work::Movement(call)) => {
                let key = key.after(call, outcome, *is_purged)?;
                let is_purged = *is_purged;
                Some(Self::Movement { key, is_purged })
            }
            (Self::Attempt(attempt), Work::Attempt(act)) => {
                let next = attempt.after(event.number, act, outcome)?;
                Some(Self::Attempt(Box::new(next)))
            }
            (Self::Stream(highest), Work::Stream(reading)) => {
                reading.after(*highest, outcome).map(Self::Stream)
            }
            _ => None,
        }
    }
}
