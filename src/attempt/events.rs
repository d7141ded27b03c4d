//! Decides which events an attempt's history gets, and appends them.

use crate::attempt::change::AttemptStore;
use crate::error::Result;
use crate::pg::transaction;
use crate::record::{AttemptEvent, AttemptRecord, FencingToken, HistoryEntry, RecordState};
use crate::store::Author;
use crate::value::Text;

impl<'a> AttemptStore<'_, 'a> {
    /// Appends an event to the history. `number` and `token` identify the run, which is one worker's turn at the
    /// attempt. `before` is the record before the event. Forces a synchronous commit, because the client acts on the
    /// event outside the database, for example by calling the provider, so a crash must not undo it.
    pub(super) fn record_event(
        &self,
        before: &AttemptRecord<'a>,
        event: AttemptEvent,
        number: i32,
        token: Option<FencingToken>,
        note: Option<Text<'a>>,
    ) -> Result<()> {
        use AttemptEvent::{Begun, Completed, Refused};
        transaction::force_synchronous_commit();
        let is_first_run = number == 1 && before.record.state == RecordState::Pending;
        if !matches!(event, Begun | Completed | Refused) {
            self.add_begun_if_missing(before)?;
        } else if is_first_run && !self.is_reconciled {
            // If the contract's `reconcile` is false, a first run that only begins and finishes writes no history. If
            // that run has any other event, the branch above first adds the omitted `Begun` entry.
            return Ok(());
        }
        self.add_history(event, number, token, note)
    }

    /// Adds the first run's `Begun` entry if [`Self::record_event`] omitted it, because `begin_attempt` searches the
    /// history to reject a reused token. The role that began the run was not stored, so the author is unknown. This
    /// checks the history, not the contract's `reconcile` setting, which may have changed since the run began.
    fn add_begun_if_missing(&self, attempt: &AttemptRecord<'a>) -> Result<()> {
        let (number, token) = (attempt.details.number, attempt.details.token);
        if number != 1 || token.is_none() || self.store.has_history(self.identity)? {
            return Ok(());
        }
        let entry = HistoryEntry {
            id: None,
            event: AttemptEvent::Begun,
            number,
            token,
            note: None,
            happened_at: attempt.record.created_at,
        };
        self.store
            .add_history(self.identity, &entry, Author::Unknown)
    }

    /// Appends an entry with the current time and the caller as its author. Unlike `record_event`, never omits it.
    pub(super) fn add_history(
        &self,
        event: AttemptEvent,
        number: i32,
        token: Option<FencingToken>,
        note: Option<Text<'a>>,
    ) -> Result<()> {
        let entry = HistoryEntry {
            id: None,
            event,
            number,
            token,
            note,
            happened_at: transaction::clock(),
        };
        self.store
            .add_history(self.identity, &entry, Author::Caller)
    }
}
