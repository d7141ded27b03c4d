//! Runs random sequences of calls on attempts, and checks them against a small model of the rules.

mod act;
mod compare;
mod draw;
mod model;
mod play;
pub mod recovery;
mod rules;
mod statements;
pub mod types;

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::Result;
use rand::SeedableRng;
use rand::rngs::StdRng;

pub use self::act::{Act, Attempt, Held, OPERATIONS_DEFINED};
use self::draw::Sequence;
use self::play::Player;
use crate::session::Target;

pub const USUAL_SEQUENCES: u64 = 10_000;
/// Added to a sequence's number to get unused keys for its shortened variants.
const NAMES: u64 = 1_000_000_000;
/// The minimum number of distinct (call, result) pairs that a run of 2,000 or more sequences must cover.
const FEWEST_KINDS: usize = 65;
const PLAYERS: usize = 6;

/// Runs the given number of sequences, divided among sessions on both access paths. Returns the violations.
pub async fn run(target: &Target, seed: u64, sequences: u64) -> Result<Vec<String>> {
    // The first attempt in a database creates the provider secret. A concurrent attempt with an older snapshot would
    // have to retry, which the model does not cover, so create the secret first.
    let first = target.connect().await?;
    first
        .batch_execute("SELECT begin_attempt('first', 'first:v1', 'first', '1')")
        .await?;
    let next = Arc::new(AtomicU64::new(0));
    let mut players = Vec::new();
    for number in 0..PLAYERS {
        let client = target.connect().await?;
        let access_path = if number % 2 == 0 { "auto" } else { "spi" };
        client
            .batch_execute(&format!("SET idempotency.table_access = '{access_path}'"))
            .await?;
        let player = Player::new(client, number).await?;
        let next = next.clone();
        players.push(tokio::spawn(async move {
            let mut results = HashMap::new();
            loop {
                let number = next.fetch_add(1, Ordering::Relaxed);
                if number >= sequences {
                    return Ok((results, None));
                }
                let drawn = draw::sequence(&mut StdRng::seed_from_u64(seed.wrapping_add(number)));
                for result in &drawn.results {
                    *results.entry(*result).or_insert(0) += 1;
                }
                if let Some(found) = player.play(number, &drawn).await? {
                    let found = shorten(&player, number, drawn, found).await?;
                    return Ok((results, Some(found)));
                }
            }
        }));
    }
    let (mut violations, mut kinds) = (Vec::new(), HashMap::new());
    for player in players {
        let played: Result<_> = player.await?;
        let (results, found) = played?;
        violations.extend(found);
        for (kind, count) in results {
            *kinds.entry(kind).or_insert(0) += count;
        }
    }
    if sequences >= 2000 && kinds.len() < FEWEST_KINDS {
        violations.push("the sequences lead nowhere".to_owned());
    }
    println!(
        "  {sequences:>7} sequences, {} answers of {} kinds",
        kinds.values().sum::<u64>(),
        kinds.len()
    );
    Ok(violations)
}

/// Removes steps from a failing sequence as long as it still differs from the model, and describes the result.
async fn shorten(
    player: &Player,
    mut name: u64,
    mut sequence: Sequence,
    mut found: String,
) -> Result<String> {
    let mut at = sequence.steps.len();
    while at > 0 {
        at -= 1;
        let mut shorter = sequence.clone();
        shorter.steps.remove(at);
        name += NAMES;
        if let Some(still) = player.play(name, &shorter).await? {
            (sequence, found) = (shorter, still);
            at = at.min(sequence.steps.len());
        }
    }
    let steps = sequence.steps.iter().map(|step| {
        format!(
            "\n  step {} at key {}: {:?}",
            step.number, step.key, step.call
        )
    });
    let repeatable = if sequence.is_repeatable { "" } else { "not " };
    let reconciled = if sequence.is_reconciled { "" } else { "not " };
    Ok(format!(
        "of an operation that is {repeatable}repeatable and {reconciled}reconciled:{}\n  {found}",
        steps.collect::<String>()
    ))
}
