//! The task that claims a key. It is separate from the request, so that no cancellation can lose a claim.

use std::sync::Arc;
use std::time::{Duration, Instant};

use sqlx::Row;
use sqlx::postgres::PgRow;
use tokio::sync::oneshot;

use super::current::CurrentAttempt;
use super::finish::{self, NOT_STARTED, Reports};
use crate::core::lease::{Ending, Owner};
use crate::database::statements::{self, CLAIM_WAIT};
use crate::database::{Error, Mistake};
use crate::http::Config;
use crate::http::options::DEFAULT_OPERATION;

const FIRST_POLL: Duration = Duration::from_millis(20);
const SLOWEST_POLL: Duration = Duration::from_millis(500);

pub(super) enum Claim {
    Acquired(CurrentAttempt),
    /// The row of the stored outcome.
    Finished(PgRow),
    /// The outcome is unknown, and nobody will reconcile it.
    FinalUnknown,
}

/// Sends the result of the claim, and if the key was acquired, holds it until the outcome is recorded.
pub(super) async fn own(
    config: Arc<Config>,
    mut owner: Owner,
    fingerprint: String,
    result: oneshot::Sender<Result<Claim, Error>>,
    reports: Reports,
) {
    let claim = poll(&config, &mut owner, &fingerprint, || result.is_closed()).await;
    if let Ok(Claim::Acquired(attempt)) = &claim {
        let attempt = attempt.clone();
        let _ = result.send(claim);
        return finish::record(&config, &owner, &attempt, reports).await;
    }
    drop(reports);
    // The claim may have committed although its result was lost.
    let may_own = claim.is_err() && *owner.has_lost_result.get_mut();
    let _ = result.send(claim);
    if may_own || owner.running.is_open() {
        owner.end(Ending::Release(NOT_STARTED), &mut owner.wait()).await;
    }
}

/// Retries `claim` with backoff for up to `wait_timeout`, because `begin_attempt` does not wait for a lease.
async fn poll(
    config: &Config,
    owner: &mut Owner,
    fingerprint: &str,
    is_canceled: impl Fn() -> bool,
) -> Result<Claim, Error> {
    let (start, mut pause) = (Instant::now(), FIRST_POLL);
    loop {
        let result = claim(config, owner, fingerprint).await;
        let remaining = owner.key.options.wait_timeout.unwrap_or_default().saturating_sub(start.elapsed());
        if !matches!(result, Err(Error::InProgress(_))) || remaining.is_zero() || is_canceled() {
            return result;
        }
        owner.running.set_waiting();
        tokio::time::sleep(pause.min(remaining)).await;
        pause = SLOWEST_POLL.min(pause * 2);
    }
}

/// Calls `begin_attempt` once. If that acquires the key, also finds out whether an earlier run may have acted.
async fn claim(config: &Config, owner: &mut Owner, fingerprint: &str) -> Result<Claim, Error> {
    let (key, sent) = (&owner.key, Instant::now());
    let begin = || statements::begin_attempt(key, fingerprint, Some(&owner.token), CLAIM_WAIT);
    let row = owner.run_claim(&config.has_rejected_claim, begin).await?;
    if !statements::is_acquired(&row) {
        match statements::require_finished(&row) {
            Err(Error::OutcomeUnknown(_)) if !owner.needs_reconciliation().await? => return Ok(Claim::FinalUnknown),
            result => result?,
        }
        if key.options.durable_replays {
            statements::prepare_replay(&mut *owner.pool.acquire().await?, &key.options).await?;
        }
        return Ok(Claim::Finished(row));
    }
    owner.running.set_open(true);
    owner.acquired(&row, sent)?;
    let may_have_acted = owner.may_have_acted().await?;
    if may_have_acted && owner.key.operation == DEFAULT_OPERATION {
        reject_if_repeatable(owner).await?;
    }
    // Withholding a refusal helps only if someone will find out what the earlier run did.
    let withholds_refusals = may_have_acted && owner.needs_reconciliation().await?;
    let (provider_key, number, lease) = (row.try_get("provider_key")?, row.try_get("attempt")?, owner.lease.clone());
    let key = owner.key.key.clone();
    Ok(Claim::Acquired(CurrentAttempt::new(key, provider_key, number, may_have_acted, withholds_refusals, lease)))
}

/// Ends the run and fails if the contract is repeatable, which the default operation must not be, because all routes
/// share it. To find out, this tries `retry_attempt`, which fails for any other contract.
async fn reject_if_repeatable(owner: &Owner) -> Result<(), Error> {
    match owner.transition("retry_attempt", NOT_STARTED).await {
        Err(Error::WrongState(_)) => Ok(()),
        Err(error) => Err(error),
        Ok(_) => {
            owner.running.set_open(false);
            owner.running.warn(NOT_STARTED);
            Err(Mistake::ATTEMPT.error(&format!(
                "the contract of {DEFAULT_OPERATION} is repeatable, so every route in attempt mode could run twice; \
                 turn that off; a route that can run again needs its own operation, to which you must first move \
                 its keys"
            )))
        }
    }
}
