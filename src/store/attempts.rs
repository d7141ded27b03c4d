//! Chooses the access path for attempts: their records, their history and the provider secret.

use crate::error::Result;
use crate::identity::Identity;
use crate::pg::transaction;
use crate::record::{AttemptDetails, AttemptRecord, HistoryEntry, RecordResult};
use crate::store::heap::{Direct, IndexLookup};
use crate::store::{Deadline, NewRecord, Store, Wait, access_path};

/// Whose roles and application name a history entry shows.
#[derive(Clone, Copy)]
pub enum Author {
    Caller,
    /// For an entry that is added after its event. It has empty role names and no application name.
    Unknown,
}

impl<'a> Store<'a> {
    /// Reads a record including its attempt columns. Uses the same kind of snapshot as [`Store::find`].
    pub fn find_attempt(&self, identity: Identity<'a>) -> Result<Option<AttemptRecord<'a>>> {
        let Direct::Done(found) = self.heap.find_attempt(identity) else {
            access_path::set_last("spi");
            return self.find_attempt_by_sql(identity);
        };
        self.was_absent.set(matches!(found, IndexLookup::NoEntry));
        found.row().map(|row| self.decode_attempt(&row)).transpose()
    }

    /// Whether another transaction is inserting or changing the record that [`Store::find_attempt`] has just looked up.
    /// Skips the probe if that lookup saw no sign of a writer: this call's write still detects a later change.
    pub fn is_being_changed(&self, identity: Identity<'a>) -> Result<bool> {
        let saw_no_writer = self.heap.take_uncontended();
        Ok(!saw_no_writer && self.probe_holder(identity)?.transaction().is_some())
    }

    /// Waits for a transaction that is inserting or changing the record. Leaves it to the caller to count a timeout.
    pub fn wait_for_change(&self, identity: Identity<'a>, deadline: Deadline) -> Result<Wait> {
        let (wait, _) = self.wait_until_idle(identity, deadline)?;
        Ok(wait)
    }

    /// Inserts the record of a first attempt and returns its `created_at`, or `None` if the key is taken.
    pub fn reserve_attempt(
        &self,
        new: &NewRecord<'_, 'a>,
        details: &AttemptDetails<'a>,
    ) -> Result<Option<i64>> {
        transaction::prevent_if_read_only(c"INSERT");
        let attempt = self.attempt_values(details);
        let was_absent = self.was_absent.take();
        match self.heap.reserve_attempt(new, &attempt, was_absent) {
            Direct::Done(created_at) => Ok(created_at),
            Direct::NeedsSql => self.reserve_attempt_by_sql(new, &attempt),
        }
    }

    /// Updates the row version that `found` was read from, after waiting for a transaction that has locked it.
    /// Returns false if that version has been updated or deleted.
    pub fn change_attempt(
        &self,
        identity: Identity<'a>,
        found: &AttemptRecord<'a>,
        result: &RecordResult<'a>,
        details: &AttemptDetails<'a>,
        deadline: Deadline,
    ) -> Result<bool> {
        transaction::prevent_if_read_only(c"UPDATE");
        let attempt = self.attempt_values(details);
        let change = || match self.heap.change_attempt(found.xmin, result, &attempt) {
            Direct::Done(is_changed) => Ok(is_changed),
            Direct::NeedsSql => self.change_attempt_by_sql(identity, found, result, &attempt),
        };
        let timeout_error = || Self::fail_with_timeout(identity.operation());
        Self::with_deadline(deadline, change, timeout_error)
    }

    /// Returns the attempt history of a key, oldest entry first.
    pub fn history(&self, identity: Identity<'a>) -> Result<Vec<HistoryEntry<'a>>> {
        // A new key has no history, and one index probe confirms that without running a statement.
        if let Direct::Done(false) = self.heap.has_history(identity)? {
            return Ok(Vec::new());
        }
        self.history_by_sql(identity)
    }

    pub fn has_history(&self, identity: Identity<'a>) -> Result<bool> {
        match self.heap.has_history(identity)? {
            Direct::Done(has_history) => Ok(has_history),
            Direct::NeedsSql => Ok(!self.history_by_sql(identity)?.is_empty()),
        }
    }

    pub fn add_history(
        &self,
        identity: Identity<'a>,
        entry: &HistoryEntry<'a>,
        author: Author,
    ) -> Result<()> {
        transaction::prevent_if_read_only(c"INSERT");
        let values = self.history_values(entry, author);
        match self.heap.add_history(identity, &values)? {
            Direct::Done(()) => Ok(()),
            Direct::NeedsSql => self.add_history_by_sql(identity, &values),
        }
    }

    /// Returns the HMAC secret from which the idempotency keys for external providers are derived, and creates it at
    /// first use. It is not cached: deleting its row sends no cache invalidation, yet must take effect immediately.
    pub fn hmac_secret(&self, deadline: Deadline) -> Result<[u8; 16]> {
        match self.heap.hmac_secret()? {
            Direct::Done(secret) => Ok(secret),
            Direct::NeedsSql => self.hmac_secret_by_sql(deadline),
        }
    }
}
