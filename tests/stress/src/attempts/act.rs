//! Calls on attempts in the mixed workload: generates them, and models their effect on an attempt.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::compare::{self, KEY, Known, SCOPES, STATE, TOKEN};
use super::model::World;
use super::statements::{self, Statement};
use super::types::{Call, Lease, Token, Verdict};
use crate::call::{Identity, Kind};
use crate::session::{Outcome, Row};

/// One non-repeatable and one repeatable operation.
const OPERATIONS: [&str; 2] = ["once:v1", "again:v1"];
pub const OPERATIONS_DEFINED: &str = r#"SELECT configure_operation('once:v1', '{}'),
    configure_operation('again:v1', '{"repeatable": true}')"#;
const KEYS: usize = 40;
/// The window of keys in use advances by one key after this many transactions.
const TRANSACTIONS_A_KEY: usize = 4;
const MOST_CLAIMED: &str = "3";

#[derive(Clone, Debug)]
pub struct Act {
    /// Its `owner` field holds the operation name.
    pub identity: Identity,
    call: Call,
    asks_history: bool,
    /// Includes the tokens that the server has issued to this client.
    known: Known,
}

/// An attempt that a client has acquired.
#[derive(Clone, Debug)]
pub struct Held {
    identity: Identity,
    token: Token,
    known: Known,
}

impl Act {
    pub fn random(rng: &mut StdRng, transaction: usize, held: &[Held]) -> Self {
        let key = transaction / TRANSACTIONS_A_KEY + rng.random_range(0..KEYS);
        let operation = OPERATIONS[rng.random_range(0..2)];
        let identity = identity(operation, &key.to_string());
        let any = Token::Chosen(rng.random_range(0..5));
        match held.choose(rng) {
            Some(held) if rng.random_bool(0.5) => Self {
                call: as_owner(rng, held.token),
                known: held.known.clone(),
                ..Self::of(&held.identity, Call::Look)
            },
            _ => Self::of(&identity, as_anybody(rng, any)),
        }
    }

    pub fn of(identity: &Identity, call: Call) -> Self {
        Self {
            identity: identity.clone(),
            call,
            asks_history: false,
            known: Known::of(&identity.key),
        }
    }

    /// The calls that read an attempt's final state and its history.
    pub fn last(identity: &Identity) -> [Self; 2] {
        let look = Self::of(identity, Call::Look);
        let history = Self {
            asks_history: true,
            ..look.clone()
        };
        [look, history]
    }

    pub fn name(&self) -> String {
        let name = format!("{:?}", self.call);
        let end = name.find('(').unwrap_or(name.len());
        format!("Attempt{}", &name[..end])
    }

    pub fn sql(&self) -> (String, Vec<Option<String>>) {
        let Identity { owner, key, .. } = &self.identity;
        let at = [SCOPES[0], owner, key].map(|part| Some(part.to_owned()));
        if self.asks_history {
            return (Statement::History.text(), at.to_vec());
        }
        let mut sent = statements::of(self.call, 0, &at, &self.known);
        let (statement, mut arguments) = sent.remove(0);
        if statement == Statement::Claim {
            arguments[0] = Some(MOST_CLAIMED.to_owned());
        }
        (statement.text(), arguments)
    }

    /// Whether this is `claim_stale_attempts`, which can affect any key of its operation.
    pub fn is_claim(&self) -> bool {
        matches!(self.call, Call::ClaimStale(_))
    }

    /// Returns the same call for another key of the operation.
    pub fn at(&self, key: &str) -> Self {
        Self::of(&identity(&self.identity.owner, key), self.call)
    }

    /// Returns the request key of a result row.
    pub fn key_of(row: &Row) -> &str {
        row.get(KEY).and_then(Option::as_deref).unwrap_or_default()
    }

    /// Returns the attempt that the client acquired according to this result row, if any.
    pub fn acquired(&self, number: usize, row: &Row) -> Option<Held> {
        let (state, uuid) = (row.get(STATE)?.as_deref()?, row.get(TOKEN)?.as_deref()?);
        let token = match self.call {
            Call::Begin(_, token, _) => token?,
            Call::ClaimStale(_) => Token::Issued(number, 0),
            _ => return None,
        };
        let identity = identity(&self.identity.owner, Self::key_of(row));
        let mut known = Known::of(&identity.key);
        known.learn(token, uuid);
        (state == "acquired").then_some(Held {
            identity,
            token,
            known,
        })
    }
}

fn identity(operation: &str, key: &str) -> Identity {
    Identity {
        kind: Kind::Attempt,
        owner: operation.to_owned(),
        key: key.to_owned(),
    }
}

fn lease(rng: &mut StdRng) -> Lease {
    if rng.random_bool(0.6) {
        Lease::Runs
    } else {
        Lease::HasRunOut
    }
}

fn as_owner(rng: &mut StdRng, token: Token) -> Call {
    let small = rng.random_range(0..2);
    match rng.random_range(0..100) {
        0..10 => Call::Renew(token, lease(rng)),
        10..25 => Call::Checkpoint(token, small, lease(rng)),
        25..55 => Call::Complete(token, small),
        55..65 => Call::Refuse(token, small),
        65..80 => Call::MarkUnknown(token, small),
        80..90 => Call::Release(token),
        _ => Call::Retry(token),
    }
}

fn as_anybody(rng: &mut StdRng, token: Token) -> Call {
    let small = rng.random_range(0..2);
    match rng.random_range(0..100) {
        0..50 => Call::Begin(u8::from(rng.random_bool(0.05)), Some(token), lease(rng)),
        50..60 => as_owner(rng, token),
        60..72 => {
            let verdicts = [Verdict::Completed, Verdict::Refused, Verdict::Retry];
            Call::Reconcile(verdicts[rng.random_range(0..3)], small, None)
        }
        72..74 => Call::RetryWithNewKey,
        74..80 => Call::ClaimStale(lease(rng)),
        80..85 => Call::Abandon,
        85..88 => Call::RunOnce(small),
        _ => Call::Look,
    }
}

/// The modeled state of one attempt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attempt {
    world: World,
    known: Known,
}

impl Attempt {
    pub fn new(identity: &Identity) -> Self {
        Self {
            world: World::new(identity.owner == OPERATIONS[1], true),
            known: Known::of(&identity.key),
        }
    }

    /// Returns the state after the call, or `None` if the model cannot produce `outcome`. An `outcome` of `None` means
    /// that the client received no result.
    pub fn after(&self, number: usize, act: &Act, outcome: Option<&Outcome>) -> Option<Self> {
        let mut next = self.clone();
        if act.asks_history {
            let history = compare::history(&self.world.key(0).history);
            let is_so = outcome.is_none_or(|outcome| *outcome == Ok(vec![vec![Some(history)]]));
            return is_so.then_some(next);
        }
        let result = next.world.make(number, 0, act.call);
        let is_so = outcome.is_none_or(|outcome| next.known.agrees(&result, outcome));
        is_so.then_some(next)
    }
}
