//! Finds or inserts the records of a batch's keys: by direct access if no other transaction is in the way, and
//! otherwise in the order of the keys, with the waits of the single calls.

use crate::error::{Error, Result};
use crate::once::batch::{Key, Status};
use crate::once::{Reservation, reserve};
use crate::pg::memory::allocator;
use crate::record::RecordResult;
use crate::store::{Deadline, Store};

/// How often a batch tries to write its new keys together. A session that calls with the same keys, one after the
/// other, could defeat every try.
const MAX_TRIES_TOGETHER: usize = 2;

/// The number of items in the sample of a large batch, and the least distance between two of them.
const SAMPLE: usize = 16;

/// Finds the records that exist, and passes the new keys to `write`, which must not wait for a key. If `write` returns
/// false, or waits for a row beyond the deadline, its work is rolled back. The caller must reserve the keys that are
/// still new afterward, which are all of them if the store cannot write batches.
///
/// `needs_write` returns whether `write` would store a record for a new key.
pub fn try_together<'a>(
    store: &Store<'a>,
    keys: &mut [Key<'a>],
    deadline: Deadline,
    needs_write: impl FnOnce(&Key<'a>) -> Result<bool>,
    mut write: impl FnMut(&mut [&mut Key<'a>]) -> bool,
) -> Result<()> {
    if !store.writes_batches() {
        return look_up(store, keys.iter_mut()).map(drop);
    }
    if !seem_new(store, keys, needs_write)? {
        look_up(store, keys.iter_mut())?;
    }
    for _ in 0..MAX_TRIES_TOGETHER {
        let mut new = allocator::collect(keys.iter_mut().filter(|key| key.is_new()));
        if new.is_empty() || store.all_or_nothing(deadline, || write(&mut new))? {
            break;
        }
        new.iter_mut().for_each(|key| key.status = Status::Absent);
        // If no further record is visible, the transaction that is in the way has not ended.
        if !look_up(store, keys.iter_mut())? {
            break;
        }
    }
    Ok(())
}

/// Whether a sample of the keys is new, so that the lookup of the others is probably wasted. One key of the sample
/// certainly needs a write, so a redelivery never skips the lookup, and writes nothing.
fn seem_new<'a>(
    store: &Store<'a>,
    keys: &[Key<'a>],
    needs_write: impl FnOnce(&Key<'a>) -> Result<bool>,
) -> Result<bool> {
    let distance = (keys.len() / SAMPLE).max(SAMPLE);
    let sample = allocator::collect(keys.iter().filter(|key| key.first.index % distance == 0));
    let Some(first) = sample.first().filter(|_| keys.iter().all(Key::is_new)) else {
        return Ok(false);
    };
    for key in &sample {
        if store.find(key.first.call.identity)?.is_some() {
            return Ok(false);
        }
    }
    needs_write(first)
}

/// Looks up the absent keys, and returns whether any has a record.
fn look_up<'k, 'a: 'k>(
    store: &Store<'a>,
    keys: impl Iterator<Item = &'k mut Key<'a>>,
) -> Result<bool> {
    let is_absent = |key: &&mut Key<'a>| matches!(key.status, Status::Absent);
    let mut absent = allocator::collect(keys.filter(is_absent));
    let identities = allocator::collect(absent.iter().map(|key| key.first.call.identity));
    let mut has_found = false;
    store.find_all(&identities, |n, record| {
        absent[n].status = Status::Found(record);
        has_found = true;
    })?;
    Ok(has_found)
}

/// Inserts the records of new keys, or finds those of the transactions that were first. A record is pending unless
/// `predict` returns its result. Fails like [`reserve`]. The caller must lock the accounts of the reserved keys later,
/// in place of the foreign key's check.
pub fn reserve_keys<'a>(
    store: &Store<'a>,
    new: &mut [&mut Key<'a>],
    deadline: Deadline,
    predict: impl Fn(&Key<'a>) -> Option<RecordResult<'a>>,
) -> Result<()> {
    if !store.writes_sets() {
        for key in new {
            let (call, predicted) = (&key.first.call, predict(key));
            key.status = match reserve(store, call, || Ok(predicted), call.account_id)? {
                Reservation::Acquired { .. } => Status::Reserved(predicted),
                Reservation::Found(record) => Status::Found(record),
            };
        }
        return Ok(());
    }
    let records = allocator::collect(new.iter().map(|key| {
        let result = predict(key).unwrap_or(RecordResult::PENDING);
        (key.first.call.identity, key.stored_request(store), result)
    }));
    for (key, is_inserted) in new.iter_mut().zip(store.reserve_all(&records, deadline)?) {
        key.status = if is_inserted {
            Status::Reserved(predict(key))
        } else {
            store.count_wait(key.first.call.identity.operation());
            Status::Absent
        };
    }
    look_up(store, new.iter_mut().map(|key| &mut **key))?;
    // A conflicting record has been deleted since. Inserting it now would break the order of the locks.
    if new.iter().any(|key| key.is_new()) {
        return Err(Error::Serialization);
    }
    Ok(())
}
