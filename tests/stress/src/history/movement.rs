//! The state machine for the key of a movement, which is a call that changes a balance.

use crate::call::{Call, CallResult, Function, Kind};
use crate::session::{Outcome, Rejection, Row};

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
        response: Option<Option<String>>,
    },
    Abandoned,
    /// The tombstone of a purged key, which was either performed or abandoned.
    Gone,
}

impl Movement {
    /// Returns the state after the call, or `None` if `outcome` is impossible in this state. An `outcome` of `None`
    /// means that the client received no result.
    pub fn after(&self, call: &Call, outcome: Option<&Outcome>, is_purged: bool) -> Option<Self> {
        let next = match outcome {
            None => self.unseen(call),
            Some(Err(rejection)) => return self.after_rejection(call, rejection, is_purged),
            Some(Ok(rows)) if call.function.performs() => {
                return self.after_result(call, CallResult::read(rows));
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
                response: None,
            },
            _ => self.clone(),
        }
    }

    fn after_result(&self, call: &Call, outcome: CallResult) -> Option<Self> {
        let is_so = match self {
            Self::Free => !outcome.is_replay(),
            Self::Performed { amount, response } => {
                *amount == call.amount
                    && !outcome.is_effect()
                    && response
                        .as_ref()
                        .is_none_or(|response| *response == outcome.response)
            }
            Self::Abandoned | Self::Gone => false,
        };
        is_so.then_some(Self::Performed {
            amount: call.amount,
            response: Some(outcome.response),
        })
    }

    fn after_rejection(&self, call: &Call, rejection: &Rejection, is_purged: bool) -> Option<Self> {
        let is_so = match self {
            Self::Free => rejection.is(INSUFFICIENT) && call.identity.kind == Kind::Debit,
            Self::Performed { amount, .. } => rejection.is(MISMATCH) && *amount != call.amount,
            Self::Abandoned => rejection.is(ABANDONED),
            Self::Gone => false,
        };
        let is_gone = rejection.is(GONE) && is_purged && *self != Self::Free;
        match (is_so, is_gone) {
            (_, true) => Some(Self::Gone),
            (true, _) => Some(self.clone()),
            _ => None,
        }
    }

    /// Handles a result of `find_request` or `abandon_request`, which return the state and the response.
    fn found(&self, call: &Call, rows: &[Row], is_purged: bool) -> Option<Self> {
        let value = |column: usize| rows.first().and_then(|row| row.get(column)?.as_deref());
        let has_response = matches!(call.identity.kind, Kind::Debit | Kind::Deposit);
        match (self, value(0)) {
            (Self::Free, None) if call.function == Function::Find => Some(Self::Free),
            (Self::Free | Self::Abandoned, Some("abandoned")) => {
                let is_there = *self == Self::Abandoned || call.function == Function::Abandon;
                is_there.then_some(Self::Abandoned)
            }
            (Self::Performed { amount, response }, Some("completed" | "refused")) => {
                let outcome = value(1).map(str::to_owned);
                let is_same = !has_response
                    || response
                        .as_ref()
                        .is_none_or(|response| *response == outcome);
                let response = if has_response {
                    Some(outcome)
                } else {
                    response.clone()
                };
                is_same.then_some(Self::Performed {
                    amount: *amount,
                    response,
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
            CallResult::read(rows).replayed.map(|replayed| !replayed)
        } else {
            None
        }
    }
}
