//! Direct access for `debit_batch` and `run_batch`, at READ COMMITTED. Each step closes the table that it has opened.

use crate::error::Result;
use crate::identity::{Identity, KeyValues};
use crate::pg::memory::allocator;
use crate::pg::{durability, transaction};
use crate::record::{self, RecordResult};
use crate::store::heap::relation::OpenTable;
use crate::store::heap::write::{self, UpdateResult};
use crate::store::heap::{Direct, HeapAccess, IndexLookup};
use crate::store::{BatchRecord, Deadline, NewRecord, late_commit};
use crate::value::Value;
use pgrx::pg_sys;

impl<'a> HeapAccess<'a> {
    pub fn serves_batches(&self) -> bool {
        transaction::is_read_committed() && !self.must_use_sql.get()
    }

    /// Opens the table of a batch's first key. Returns `None` if there is no key, or if the caller must use SQL.
    fn open_for_batch(&self, first: Option<Identity<'a>>, lock: u32) -> Option<OpenTable<'_>> {
        self.open_record(first.filter(|_| self.serves_batches())?.table(), lock)
    }

    /// Passes the index, the row and the `xmin` of each record that exists to `found`, and returns its first error.
    pub fn find_all(
        &self,
        identities: &[Identity<'a>],
        mut found: impl FnMut(usize, &[Value<'a>], u32) -> Result<()>,
    ) -> Direct<Result<()>> {
        let first = identities.first().copied();
        let Some(open) = self.open_for_batch(first, pg_sys::AccessShareLock) else {
            return Direct::NeedsSql;
        };
        let mut result = Ok(());
        open.lookup_many(
            identities.iter().map(|identity| identity.key()),
            |n, slot| {
                // SAFETY: the slot holds a row of this table.
                let (row, xmin) = unsafe { (open.read(self.memory, slot), durability::xmin(slot)) };
                if result.is_ok() {
                    result = found(n, &row, xmin);
                }
            },
        );
        Direct::Done(result)
    }

    /// See `Store::change_balances`.
    pub fn change_balances(
        &self,
        account_ids: &[i64],
        mut decide: impl FnMut(usize, i64) -> i64,
    ) -> bool {
        self.last_account.set(None);
        let Some(open) = self.open_account(pg_sys::RowExclusiveLock) else {
            return false;
        };
        let key = |&account_id: &i64| KeyValues::new([Value::Bigint(account_id)]);
        // SAFETY: the table is `account` and is locked for writing, and the scan's snapshot keeps the slot's row.
        let changed = open.lookup_many(account_ids.iter().map(key), |n, slot| unsafe {
            self.change_balance(&open, slot, account_ids[n], |balance| decide(n, balance))
        });
        !changed
            .iter()
            .any(|changed| matches!(changed, IndexLookup::Row(false)))
    }

    /// See `Store::insert_all`.
    pub fn insert_all(&self, records: impl Iterator<Item = BatchRecord<'a>>) -> bool {
        let mut records = records.peekable();
        let Some(&(first, ..)) = records.peek() else {
            return true;
        };
        let Some(open) = self.open_for_batch(Some(first), pg_sys::RowExclusiveLock) else {
            return false;
        };
        let now = late_commit::now();
        let rows = records.map(|(identity, request, result)| {
            let record = NewRecord {
                identity,
                request: &request,
                result: &result,
                updated_account: None,
                deadline: Deadline::NEVER,
            };
            open.columns.record_values(&record, now)
        });
        // SAFETY: the table is locked for writing, and `record_values` built the rows for it, without a lease.
        unsafe { write::bulk::insert(&open, rows) }
    }

    /// Stores results in records that this transaction has inserted, and returns whether each was updated.
    pub fn update_all(&self, results: &[(Identity<'a>, &RecordResult<'a>)]) -> Direct<Vec<bool>> {
        transaction::prevent_if_read_only(c"UPDATE");
        let first = results.first().map(|&(identity, _)| identity);
        let Some(open) = self.open_for_batch(first, pg_sys::RowExclusiveLock) else {
            return Direct::NeedsSql;
        };
        let keys = results.iter().map(|(identity, _)| identity.key());
        let updated = open.lookup_many(keys, |n, slot| {
            let (identity, result) = results[n];
            let result = record::result_columns(identity.table(), result);
            let columns = open.columns.result_values(&result);
            // SAFETY: the slot holds a row of this table, which is locked for writing, and outlives the update.
            unsafe { write::update(&open, &mut (*slot).tts_tid, slot, &columns) }
        });
        let is_done = |updated| matches!(updated, IndexLookup::Row(UpdateResult::Done));
        Direct::Done(allocator::collect(updated.into_iter().map(is_done)))
    }
}
