//! Generates random sequences of calls. It tracks the model's state, so that most calls are meaningful in that state.

use std::mem::{Discriminant, discriminant};

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::model::World;
use super::types::{Call, Lease, Token, Verdict};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// The step's position in the original sequence, which stays the same when the sequence is shortened.
    pub number: usize,
    pub key: usize,
    pub call: Call,
}

impl Step {
    /// The token that the call passes, if any.
    pub fn token(&self) -> Option<Token> {
        match self.call {
            Call::Begin(_, token, _) | Call::Reconcile(_, _, token) => token,
            Call::Renew(token, _)
            | Call::Checkpoint(token, _, _)
            | Call::Complete(token, _)
            | Call::Refuse(token, _)
            | Call::MarkUnknown(token, _)
            | Call::Release(token)
            | Call::Retry(token) => Some(token),
            _ => None,
        }
    }
}

#[derive(Clone, Debug)]
pub struct Sequence {
    pub is_repeatable: bool,
    pub is_reconciled: bool,
    pub steps: Vec<Step>,
    /// Each kind of call with its predicted state or error reason, for measuring coverage.
    pub results: Vec<(Discriminant<Call>, &'static str)>,
}

pub fn sequence(rng: &mut StdRng) -> Sequence {
    let (is_repeatable, is_reconciled) = (rng.random_bool(0.5), rng.random_bool(0.5));
    let mut world = World::new(is_repeatable, is_reconciled);
    let (mut steps, mut results): (Vec<Step>, Vec<_>) = Default::default();
    for number in 0..rng.random_range(7..=15) {
        let step = match steps.last() {
            // Retries the previous call, as a client would after a lost response.
            Some(last) if rng.random_bool(0.12) => Step { number, ..*last },
            _ => {
                let key = usize::from(rng.random_bool(0.2));
                let call = call(rng, &world, key, &steps);
                Step { number, key, call }
            }
        };
        if world.allows(step.call) {
            let kind = discriminant(&step.call);
            match world.make(number, step.key, step.call) {
                Ok(predicted) => {
                    results.extend(predicted.iter().map(|predicted| (kind, predicted.state)))
                }
                Err((_, reason)) => results.push((kind, reason)),
            }
            steps.push(step);
        }
    }
    Sequence {
        is_repeatable,
        is_reconciled,
        steps,
        results,
    }
}

fn call(rng: &mut StdRng, world: &World, key: usize, steps: &[Step]) -> Call {
    let lease = if rng.random_bool(0.5) {
        Lease::Runs
    } else {
        Lease::HasRunOut
    };
    let token = token(rng, world, key);
    let small = rng.random_range(0..2);
    let is_there = world.key(key).record.is_some();
    match rng.random_range(0..110) {
        _ if !is_there && rng.random_bool(0.6) => begin(rng, lease),
        0..18 => begin(rng, lease),
        18..24 => Call::Renew(token, lease),
        24..31 => Call::Checkpoint(token, small, lease),
        31..38 => Call::Complete(token, small),
        38..42 => Call::Refuse(token, small),
        42..48 => Call::MarkUnknown(token, small),
        48..52 => Call::Release(token),
        52..55 => Call::Retry(token),
        55..62 => {
            let verdicts = [Verdict::Completed, Verdict::Refused, Verdict::Retry];
            let verdict = verdicts[rng.random_range(0..3)];
            Call::Reconcile(verdict, small, rng.random_bool(0.5).then_some(token))
        }
        62..64 => Call::RetryWithNewKey,
        64..69 => Call::ClaimStale(lease),
        69..73 => Call::Abandon,
        73..75 => Call::RunOnce(small),
        75..81 => Call::RunOut,
        99..105 => Call::Age,
        105..109 => Call::Retry(token),
        81..82 => Call::Delete,
        82..84 => Call::Purge,
        84..87 => Call::Save,
        87..90 => {
            let saved = |step: &&Step| step.call == Call::Save && step.key == key;
            let saved: Vec<&Step> = steps.iter().filter(saved).collect();
            match saved.choose(rng) {
                Some(step) => Call::Restore(step.number),
                None => Call::Save,
            }
        }
        90..92 => Call::Start,
        92..93 => Call::StartRepeatableRead,
        93..95 => Call::Savepoint,
        95..96 => Call::RollbackToSavepoint,
        96..99 => Call::Commit,
        _ => Call::Rollback,
    }
}

fn begin(rng: &mut StdRng, lease: Lease) -> Call {
    let request = u8::from(rng.random_bool(0.05));
    let own = Token::Chosen(rng.random_range(0..5));
    Call::Begin(request, rng.random_bool(0.7).then_some(own), lease)
}

/// Usually returns the current token. Otherwise returns one from either key's history, or one that was never used.
fn token(rng: &mut StdRng, world: &World, key: usize) -> Token {
    let in_force = world.key(key).record.and_then(|record| record.token);
    match in_force {
        Some(token) if rng.random_bool(0.75) => token,
        _ => {
            let keys = [world.key(0), world.key(1)];
            let history = keys.iter().flat_map(|key| &key.history);
            let seen: Vec<Token> = history.filter_map(|entry| entry.1).collect();
            match seen.choose(rng) {
                Some(token) => *token,
                None => Token::Chosen(9),
            }
        }
    }
}
