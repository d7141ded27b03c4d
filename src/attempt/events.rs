//! Decides which events an attempt's history gets, and appends them.

use crate::attempt::change::AttemptStore;
use crate::error::Result;
use crate::pg::transaction;
use crate::record::{AttemptEvent, AttemptRecord, FencingToken, HistoryEntry, RecordState};
use crate::store::Author;
use crate::value::Text;

impl<'a> AttemptStore<'_, 'a> {
    /// Records an event that has happened to the attempt `before`. Forces a synchronous commit, because the client acts
    /// on the event outside the database, for example by calling the provider, so a crash must not undo it.
    ///
    /// Without reconciliation, a first run that goes straight from its beginning to its response writes no history.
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
        if !matches!(event, Begun | Completed | Refused) {
            self.add_missing_beginning(before)?;
        } else if !self.is_reconciled && number == 1 && before.record.state == RecordState::Pending
        {
            return Ok(());
        }
        self.add_history(event, number, token, note)
    }

    /// Old tokens are checked against the entry `Begun`, which a first run may have omitted. The contract may have
    /// changed since, so only the history can tell.
    fn add_missing_beginning(&self, attempt: &AttemptRecord<'a>) -> Result<()> {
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
        (self.store).add_history(self.identity, &entry, Author::Unknown)
    }

    /// Appends an entry in the caller's name.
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
        (self.store).add_history(self.identity, &entry, Author::Caller)
    }
}
