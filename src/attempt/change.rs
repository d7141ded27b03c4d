//! Reads an attempt's record, and updates it by compare-and-set. The provider is the external service that the
//! attempt's worker calls, and the provider key is the idempotency key that it sends there.

use crate::attempt::history::History;
use crate::attempt::report::AttemptReport;
use crate::attempt::state_machine::AttemptState;
use crate::attempt::{provider_key, this_transaction};
use crate::error::{Error, Result};
use crate::identity::Identity;
use crate::once::arguments::CheckedRequest;
use crate::once::replay::{self, Durability};
use crate::once::{MAX_TRIES, result, unfinished};
use crate::pg::memory::Memory;
use crate::pg::{transaction, waiting};
use crate::record::{
    AttemptDetails, AttemptEvent, AttemptRecord, FencingToken, Outcome, RecordResult, RecordState,
    ReportedState,
};
use crate::store::{Deadline, Store, Wait};
use crate::value::Text;
use crate::{body, settings};

/// The action that a call takes after reading an attempt's record.
pub(super) enum Decision<'a> {
    /// Return this report without changing the record.
    Report(AttemptReport<'a>),
    /// Apply the change, then return the outcome.
    Change(Change<'a>, Outcome<'a>),
}

/// The new values for an attempt's record, and an optional event to append to its history.
pub(super) struct Change<'a> {
    pub result: RecordResult<'a>,
    pub details: AttemptDetails<'a>,
    pub event: Option<AttemptEvent>,
    pub note: Option<Text<'a>>,
}

impl<'a> Change<'a> {
    /// Builds a change that moves the attempt to `next`, keeping its recovery point, recovery data and provider key.
    pub fn new(found: &AttemptRecord<'a>, next: AttemptState) -> Self {
        Change {
            result: RecordResult {
                state: next.state,
                ..RecordResult::PENDING
            },
            details: AttemptDetails {
                number: next.number,
                lease_until: next.lease_until,
                token: next.token,
                ..found.details
            },
            event: None,
            note: None,
        }
    }

    pub fn with_event(self, event: AttemptEvent, note: Option<Text<'a>>) -> Self {
        Change {
            event: Some(event),
            note,
            ..self
        }
    }

    /// Makes the change store a final result and delete the attempt's recovery data.
    pub fn with_result(self, result: RecordResult<'a>) -> Self {
        Change {
            result,
            details: AttemptDetails {
                recovery_data: None,
                ..self.details
            },
            ..self
        }
    }
}

/// Reads and updates the attempt record and history of one key.
pub(super) struct AttemptStore<'s, 'a> {
    pub store: &'s Store<'a>,
    pub identity: Identity<'a>,
    pub memory: Memory<'a>,
    /// How long to wait for another transaction that is changing the record.
    pub deadline: Deadline,
    /// The contract's setting `reconcile`: whether an unfinished attempt waits for a verdict instead of expiring.
    pub is_reconciled: bool,
}

impl<'s, 'a> AttemptStore<'s, 'a> {
    pub fn new(checked: &'s CheckedRequest<'a>, deadline: Deadline) -> Result<Self> {
        Ok(AttemptStore {
            store: &checked.store,
            identity: checked.identity()?,
            memory: checked.memory,
            deadline,
            is_reconciled: checked.contract.reconcile,
        })
    }

    /// Reads the record, passes it to `decide`, and carries out the [`Decision`]. Starts over if another transaction
    /// changes the record first. Returns `None` if there is no record. `token` is the worker's fencing token, or `None`
    /// for an operator. Waits for a concurrent writer only if the attempt is unfinished and `token` may change it.
    pub fn apply_decision(
        &self,
        token: Option<FencingToken>,
        decide: impl Fn(&AttemptRecord<'a>) -> Result<Decision<'a>>,
    ) -> Result<Option<AttemptReport<'a>>> {
        for _ in 0..MAX_TRIES {
            let mut found = self.store.find_attempt(self.identity)?;
            let may_change = found.is_some_and(|found| {
                found.record.is_unfinished() && (token.is_none() || token == found.details.token)
            });
            // Wait before calling `decide`, which reads the clock, so that the wait does not shorten a new lease.
            if may_change
                && !transaction::is_read_only()
                && self.store.is_being_changed(self.identity)?
            {
                if self.wait()? == Wait::TimedOut {
                    return Err(Store::fail_with_timeout(self.identity.operation()));
                }
                found = self.store.find_attempt(self.identity)?;
            }
            self.store.require_current(self.identity, found.as_ref())?;
            let Some(found) = found else {
                return Ok(None);
            };
            match decide(&found)? {
                Decision::Report(report) => {
                    self.wait_until_durable(&found)?;
                    return Ok(Some(report));
                }
                Decision::Change(change, outcome) => {
                    if let Some(changed) = self.update(&found, &change)? {
                        return Ok(Some(AttemptReport::for_worker(outcome, &changed)));
                    }
                }
            }
        }
        Err(Error::Serialization)
    }

    /// Reads the record. Unless the attempt has finished, first waits for any transaction that is changing it. The
    /// returned flag is `true` if the deadline passed first; the record then lacks that transaction's changes. Fails
    /// with 40001 if the transaction's snapshot shows an outdated version of the record.
    pub fn find_current(
        &self,
        checked: &CheckedRequest<'a>,
    ) -> Result<(Option<AttemptRecord<'a>>, bool)> {
        let mut found = self.store.find_attempt(self.identity)?;
        if found.is_some_and(|found| !found.record.is_unfinished()) {
            return Ok((found, false));
        }
        // A read-only transaction cannot change the record, so fail now instead of after the wait.
        checked.store.prevent_if_read_only();
        if self.store.is_being_changed(self.identity)? {
            // The subtransaction lets this call continue after a timeout.
            let waited = if self.deadline.is_finite() {
                waiting::in_subtransaction(|| self.wait())?
            } else {
                self.wait()?
            };
            if waited == Wait::TimedOut {
                return Ok((found, true));
            }
            found = self.store.find_attempt(self.identity)?;
        }
        self.store.require_current(self.identity, found.as_ref())?;
        Ok((found, false))
    }

    fn wait(&self) -> Result<Wait> {
        self.store.wait_for_change(self.identity, self.deadline)
    }

    /// Waits until the record is durable, so that its outcome can be reported. Returns immediately for a pending
    /// attempt, which has no outcome.
    pub fn wait_until_durable(&self, found: &AttemptRecord<'a>) -> Result<()> {
        if found.record.state == RecordState::Pending {
            return Ok(());
        }
        let operation = self.identity.operation();
        replay::wait_until_durable(
            self.store,
            operation,
            self.deadline,
            Durability::Synchronous,
        )
    }

    /// Reads the attempt's history if `is_needed`, and otherwise returns an empty history.
    ///
    /// A concurrent change to the history is harmless: each entry is committed together with an update of the record,
    /// so the compare-and-set in [`Self::update`] then fails and the caller starts over.
    pub fn history_if(&self, is_needed: bool) -> Result<History<'a>> {
        if !is_needed {
            return Ok(History::default());
        }
        self.store.history(self.identity).map(History)
    }

    /// Applies the change and appends its event to the history. Returns `None` if the record has changed since `found`
    /// was read.
    pub fn update(
        &self,
        found: &AttemptRecord<'a>,
        change: &Change<'a>,
    ) -> Result<Option<AttemptRecord<'a>>> {
        let (result, details) = (&change.result, &change.details);
        let (before, after) = (found.record.state, result.state);
        debug_assert!(before == after || before.may_become(after));
        let is_changed =
            (self.store).change_attempt(self.identity, found, result, details, self.deadline)?;
        if !is_changed {
            return Ok(None);
        }
        if let Some(event) = change.event {
            // A release clears the token, but its history entry must identify the run that ended.
            let token = details.token.or(found.details.token);
            self.record_event(found, event, details.number, token, change.note)?;
        }
        Ok(Some(found.with(result, details)))
    }

    /// Returns the record's `stored` provider key, so that every run sends the same key, or derives one if it has none.
    pub fn provider_key_or_derive(&self, stored: Option<Text<'a>>) -> Result<Text<'a>> {
        stored.map_or_else(|| self.derive_provider_key(None), Ok) // no earlier key to replace
    }

    /// Derives a provider key as an HMAC of the identity. If `replaced` is given, the new key differs from it.
    pub fn derive_provider_key(&self, replaced: Option<Text<'a>>) -> Result<Text<'a>> {
        let identity = self.identity.to_owned();
        let parts = [
            identity.scope(),
            identity.operation(),
            identity.request_key(),
        ];
        let hmac_secret = self.store.hmac_secret(self.deadline)?;
        let key = provider_key::derive(&hmac_secret, &parts, replaced.map(Text::bytes));
        Ok(self.memory.text(key.as_bytes()))
    }

    /// Fails with 55000 if this transaction has an unfinished reservation or a running effect for the key.
    pub fn require_not_reserved(&self) -> Result<()> {
        if unfinished::held_as(self.identity).is_some() {
            return Err(Error::OwnEffect);
        }
        Ok(())
    }

    /// Fails with 55000 if this transaction began the attempt. The caller is reporting on a call to the provider, which
    /// is safe only after the attempt's record has been committed. If `idempotency.transactional_tests` is on, this
    /// check passes, and the transaction fails at commit instead.
    pub fn require_durable(&self, token: FencingToken) -> Result<()> {
        if this_transaction::has_begun(self.identity.to_owned(), token) {
            if !settings::has_transactional_tests() {
                return Err(Error::SameTransaction);
            }
            this_transaction::prevent_commit(transaction::subtransaction_id());
            transaction::run_check_first(); // Fail before postgres_fdw commits remotely.
        }
        Ok(())
    }
}

/// Records this attempt as the transaction's current one, which `current_request` returns.
pub(super) fn set_current(checked: &CheckedRequest<'_>, report: &AttemptReport<'_>) -> Result<()> {
    let (identity, number) = (checked.identity()?.to_owned(), report.details.number);
    this_transaction::set_current(identity, number, transaction::subtransaction_id());
    Ok(())
}

/// Handles a call that tries to finish an attempt that has already finished. Replays the stored outcome if `result`
/// equals it, and otherwise fails with 55000.
pub(super) fn replay_finished<'a>(
    found: &AttemptRecord<'a>,
    checked: &CheckedRequest<'a>,
    result: RecordResult<'a>,
) -> Result<Decision<'a>> {
    if let Some(response) = result.output.response {
        body::check_compared("response", response)?;
    }
    if result::stores_result(checked, &found.record, result) {
        let outcome = Outcome::from_record(&found.record);
        Ok(Decision::Report(AttemptReport::for_worker(outcome, found)))
    } else {
        Err(Error::EndedDifferently)
    }
}

/// The outcome returned to a caller that has just released an attempt.
pub(super) fn released_outcome<'a>(found: &AttemptRecord<'a>) -> Outcome<'a> {
    Outcome {
        state: ReportedState::Released,
        ..Outcome::acquired(found.record.created_at)
    }
}
