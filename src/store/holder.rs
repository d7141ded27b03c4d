//! Finds and waits for the holder of a key: another transaction that is inserting or changing the key's record. Also
//! counts waits and timeouts.

use crate::error::{Error, Result};
use crate::identity::{Identity, Operation};
use crate::pg::probe::{self, Holder};
use crate::pg::{citus, waiting};
use crate::store::counters::{self, Count};
use crate::store::{Deadline, Store, Wait, layout};
use std::time::Duration;

impl<'a> Store<'a> {
    /// Probes the primary key index for a transaction that is inserting or changing the key's record. Does not wait.
    pub(super) fn probe_holder(&self, identity: Identity<'a>) -> Result<Holder> {
        let layout = layout::lookup(identity.table());
        let relation = self.installation.record_table(layout.table)?;
        let key = identity.key();
        Ok(probe::holder(relation.oid, layout.key, key.values()))
    }

    /// Like `probe_holder`, but first probes this node's Citus shards, which store a distributed table's rows. If the
    /// transaction found has inserted the record, also returns the record's creation time.
    pub fn holder_and_created_at(&self, identity: Identity<'a>) -> Result<(Holder, Option<i64>)> {
        let layout = layout::lookup(identity.table());
        let relation = self.installation.record_table(layout.table)?;
        let (key, created_at) = (identity.key(), &layout.created_at);
        let probe =
            |table| probe::holder_and_created_at(table, layout.key, key.values(), created_at);
        if citus::is_installed() {
            let mut probes = citus::local_shards(relation.oid).into_iter().map(probe);
            if let Some(held) = probes.find(|(holder, _)| holder.transaction().is_some()) {
                return Ok(held);
            }
        }
        Ok(probe(relation.oid))
    }

    /// Waits until no other transaction is inserting or changing the key's record, or until the deadline. Also returns
    /// the result of the last probe.
    pub(super) fn wait_until_idle(
        &self,
        identity: Identity<'a>,
        deadline: Deadline,
    ) -> Result<(Wait, Holder)> {
        let mut wait = Wait::NotNeeded;
        loop {
            let holder = self.probe_holder(identity)?;
            match self.wait_for(holder, identity.operation(), deadline) {
                Wait::NotNeeded => return Ok((wait, holder)),
                Wait::Ended => wait = Wait::Ended,
                Wait::TimedOut => return Ok((Wait::TimedOut, holder)),
            }
        }
    }

    /// Waits until the deadline for the transaction in `holder`, if any. Counts the wait; the caller counts a timeout.
    pub(super) fn wait_for(
        &self,
        holder: Holder,
        operation: Operation<'_>,
        deadline: Deadline,
    ) -> Wait {
        let limit = deadline.remaining();
        if holder.transaction().is_some() && limit != Some(Duration::ZERO) {
            self.count_wait(operation);
        }
        match holder {
            Holder::Unknown | Holder::NoEntry | Holder::RowExists => Wait::NotNeeded,
            Holder::Speculative(xid, token) => waiting::for_speculation(xid, token, limit),
            Holder::Transaction(xid) => waiting::for_transaction(xid, limit),
        }
    }

    /// Counts a wait in the metrics, at most once per call. It does not itself wait.
    pub fn count_wait(&self, operation: Operation<'_>) {
        if !self.has_waited.replace(true) {
            counters::count(operation.name().bytes(), Count::Waited);
        }
    }

    /// Counts a wait if another transaction is inserting or changing the key's record. Call it before an INSERT, which
    /// does not report whether it waited.
    pub fn count_wait_if_held(&self, identity: Identity<'a>) -> Result<()> {
        if self.probe_holder(identity)?.transaction().is_some() {
            self.count_wait(identity.operation());
        }
        Ok(())
    }

    /// Counts a call that timed out waiting for a key.
    pub(super) fn count_timeout(operation: Operation<'_>) {
        counters::count(operation.name().bytes(), Count::InProgress);
    }

    /// Counts a timeout, and returns the "in progress" error.
    pub fn fail_with_timeout(operation: Operation<'_>) -> Error {
        Self::count_timeout(operation);
        Error::InProgress
    }

    /// Runs `statement`, and limits its waits for other transactions to the deadline. On a timeout, returns the error
    /// from `timeout_error`. The caller must raise that error, because the statement has not been rolled back.
    pub(super) fn with_deadline<T>(
        deadline: Deadline,
        statement: impl FnOnce() -> Result<T>,
        timeout_error: impl Fn() -> Error,
    ) -> Result<T> {
        match deadline.remaining() {
            None => statement(),
            Some(limit) => waiting::with_timeout(limit, statement, timeout_error),
        }
    }
}
