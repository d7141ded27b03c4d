//! The state machine for the key of a movement, which is a call that changes a balance.

use crate::call::{Call, Function, Kind, Reply};
use crate::session::{Refusal, Row, Told};

const MISMATCH: (&str, &str) = ("22023", "idempotency_request_mismatch");
const GONE: (&str, &str) = ("22023", "idempotency_gone");
const ABANDONED: (&str, &str) = ("22023", "idempotency_abandoned");
pub const INSUFFICIENT: (&str, &str) = ("P0001", "idempotency_insufficient_balance");

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Movement {
    #[default]
    Free,
    Performed {
        amount: i64,
        /// `None` until a client has received the response.
        reply: Option<Option<String>>,
    },
    Abandoned,
    /// The tombstone of a purged key, which was either performed or abandoned.
    Gone,
}

impl Movement {
    /// Returns the state after the call, or `None` if `outcome` is impossible in this state. An `outcome` of `None`
    /// means that the client received no result.
    pub fn after(&self, call: &Call, told: Option<&Told>, is_purged: bool) -> Option<Self> {
        let next = match told {
            None => self.unseen(call),
            Some(Err(refusal)) => return self.refused(call, refusal, is_purged),
            Some(Ok(rows)) if call.function.performs() => {
                return self.answered(call, Reply::read(rows))
            }
            Some(Ok(rows)) => return self.found(call, rows, is_purged),
        };
        Some(next)
    }

    fn unseen(&self, call: &Call) -> Self {
        match (self, call.function) {
            (Self::Free, Function::Abandon) => Self::Abandoned,
            (Self::Free, function) if function.performs() => Self::Performed {
                amount: call.amount,
                reply: None,
            },
            _ => self.clone(),
        }
    }

    fn answered(&self, call: &Call, told: Reply) -> Option<Self> {
        let is_so = match self {
            Self::Free => !told.is_replay(),
            Self::Performed { amount, reply } => {
                *amount == call.amount
                    && !told.is_effect()
                    && reply.as_ref().is_none_or(|reply| *reply == told.response)
            }
            Self::Abandoned | Self::Gone => false,
        };
        is_so.then_some(Self::Performed {
            amount: call.amount,
            reply: Some(told.response),
        })
    }

    fn refused(&self, call: &Call, refusal: &Refusal, is_purged: bool) -> Option<Self> {
        let is_so = match self {
            Self::Free => refusal.is(INSUFFICIENT) && call.identity.kind == Kind::Debit,
            Self::Performed { amount, .. } => refusal.is(MISMATCH) && *amount != call.amount,
            Self::Abandoned => refusal.is(ABANDONED),
            Self::Gone => false,
        };
        let is_gone = refusal.is(GONE) && is_purged && *self != Self::Free;
        match (is_so, is_gone) {
            (_, true) => Some(Self::Gone),
            (true, _) => Some(self.clone()),
            _ => None,
        }
    }

    /// Handles a result of `find_request` or `abandon_request`, which return the state and the response.
    fn found(&self, call: &Call, rows: &[Row], is_purged: bool) -> Option<Self> {
        let value = |column: usize| rows.first().and_then(|row| row.get(column)?.as_deref());
        let has_reply = matches!(call.identity.kind, Kind::Debit | Kind::Deposit);
        match (self, value(0)) {
            (Self::Free, None) if call.function == Function::Find => Some(Self::Free),
            (Self::Free | Self::Abandoned, Some("abandoned")) => {
                let is_there = *self == Self::Abandoned || call.function == Function::Abandon;
                is_there.then_some(Self::Abandoned)
            }
            (Self::Performed { amount, reply }, Some("completed" | "refused")) => {
                let told = value(1).map(str::to_owned);
                let is_same = !has_reply || reply.as_ref().is_none_or(|reply| *reply == told);
                let reply = if has_reply { Some(told) } else { reply.clone() };
                is_same.then_some(Self::Performed {
                    amount: *amount,
                    reply,
                })
            }
            (Self::Free, Some("gone")) => None,
            (_, Some("gone")) => is_purged.then_some(Self::Gone),
            _ => None,
        }
    }

    /// Whether the call ran the effect (true) or was replayed (false). `None` if the result does not say.
    pub fn performed(call: &Call, rows: &[Row]) -> Option<bool> {
        if call.function.performs() {
            Reply::read(rows).replayed.map(|replayed| !replayed)
        } else {
            None
        }
    }
}
