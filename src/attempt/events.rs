//! Decides which events an attempt's history gets, and appends them.

use crate::attempt::change::AttemptStore;
use crate::error::Result;
use crate::pg::transaction;
use crate::record::{AttemptEvent, AttemptRecord, FencingToken, HistoryEntry, RecordState};
use crate::store::Author;
use crate::value::Text;

impl<'a> AttemptStore<'_, 'a> {
    /// Appends an event to the history. `before` is the attempt's record before the event. Forces a synchronous commit,
    /// because the client acts on the event outside the database, for example by calling the provider, so a crash must
    /// not undo it.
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
            // Without reconciliation, a first run that simply begins and finishes writes no history.
            return Ok(());
        }
        self.add_history(event, number, token, note)
    }

    /// Adds the `Begun` entry if the first run omitted it, because old tokens are checked against that entry. This
    /// reads the history instead of the contract's `reconcile` setting, which may have changed since the run began.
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

    /// Appends a history entry with the current time, and the caller as its author.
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
