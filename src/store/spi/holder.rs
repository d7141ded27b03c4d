//! Which transaction holds a key, and waiting for it. That a call waits, and that it would not wait longer,
//! is counted here.

use crate::error::{Error, Result};
use crate::identity::{Identity, Operation};
use crate::pg::probe::{self, Holder};
use crate::pg::{citus, waiting};
use crate::store::counters::{self, Count};
use crate::store::{layout, Deadline, Store};
use std::time::Duration;

impl<'a> Store<'a> {
    /// Which transaction holds a key, without waiting for it.
    pub(in crate::store) fn holder(&self, identity: Identity<'a>) -> Result<Holder> {
        let layout = layout::of(identity.table());
        let relation = self.installation.record_table(layout.table)?;
        let key = identity.key();
        Ok(probe::holder(relation.oid, layout.key, key.values()))
    }

    /// The same, and since when, if it has made the record.
    pub fn holder_since(&self, identity: Identity<'a>) -> Result<(Holder, Option<i64>)> {
        let layout = layout::of(identity.table());
        let relation = self.installation.record_table(layout.table)?;
        let (key, since) = (identity.key(), &layout.created_at);
        let probe = |table| probe::holder_since(table, layout.key, key.values(), since);
        if citus::is_installed() {
            let mut shards = citus::local_shards(relation.oid).into_iter().map(probe);
            if let Some(held) = shards.find(|(holder, _)| holder.transaction().is_some()) {
                return Ok(held);
            }
        }
        Ok(probe(relation.oid))
    }

    /// Who holds a key once no other transaction does; nothing where that does not come
    /// before the deadline.
    pub(in crate::store) fn settled(
        &self,
        identity: Identity<'a>,
        deadline: Deadline,
    ) -> Result<Option<Holder>> {
        loop {
            let holder = self.holder(identity)?;
            match self.wait_for(holder, identity.operation(), deadline) {
                None => return Ok(Some(holder)),
                Some(false) => return Ok(None),
                Some(true) => {}
            }
        }
    }

    /// Waits for the transaction that holds a key, and counts that. Whether it has ended before the
    /// deadline; nothing where there is none.
    pub(in crate::store) fn wait_for(
        &self,
        holder: Holder,
        operation: Operation<'_>,
        deadline: Deadline,
    ) -> Option<bool> {
        let limit = deadline.left();
        if holder.transaction().is_some() && limit != Some(Duration::ZERO) {
            self.count_wait(operation);
        }
        match holder {
            Holder::Unknown | Holder::Nobody | Holder::Settled => None,
            Holder::Speculative(transaction, token) => {
                Some(waiting::for_speculation(transaction, token, limit))
            }
            Holder::Transaction(transaction) => Some(waiting::for_transaction(transaction, limit)),
        }
    }

    /// Counts a call that has to wait, before it does; once.
    pub fn count_wait(&self, operation: Operation<'_>) {
        if !self.has_waited.replace(true) {
            counters::count(operation.name().bytes(), Count::Waited);
        }
    }

    /// The same, if another transaction holds the key: for an insert, which does not tell.
    pub fn count_wait_for(&self, identity: Identity<'a>) -> Result<()> {
        if self.holder(identity)?.transaction().is_some() {
            self.count_wait(identity.operation());
        }
        Ok(())
    }

    /// Counts a call that would have to wait longer than it may, and answers its error.
    pub(in crate::store) fn too_long(operation: Operation<'_>) -> Error {
        counters::count(operation.name().bytes(), Count::InProgress);
        Error::InProgress
    }
}
