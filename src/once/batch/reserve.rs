//! Finds or inserts the records of a batch's keys: all together if no other transaction is in the way, and otherwise
//! one by one, as the single calls do.

use crate::error::Result;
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
        return look_up(store, keys).map(drop);
    }
    if !seem_new(store, keys, needs_write)? {
        look_up(store, keys)?;
    }
    for _ in 0..MAX_TRIES_TOGETHER {
        let mut new = allocator::collect(keys.iter_mut().filter(|key| key.is_new()));
        if new.is_empty() || store.all_or_nothing(deadline, || write(&mut new))? {
            break;
        }
        new.iter_mut().for_each(|key| key.status = Status::Absent);
        // If no further record is visible, the transaction that is in the way has not ended.
        if !look_up(store, keys)? {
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
fn look_up<'a>(store: &Store<'a>, keys: &mut [Key<'a>]) -> Result<bool> {
    let is_absent = |key: &&mut Key<'a>| matches!(key.status, Status::Absent);
    let mut absent = allocator::collect(keys.iter_mut().filter(is_absent));
    let identities = allocator::collect(absent.iter().map(|key| key.first.call.identity));
    let mut has_found = false;
    store.find_all(&identities, |n, record| {
        absent[n].status = Status::Found(record);
        has_found = true;
    })?;
    Ok(has_found)
}

/// Inserts the record of a new key, which is pending unless `predicted`, or finds the record of the transaction that
/// was first. Fails like [`reserve`]. The caller must lock a reserved key's account later, in place of the foreign
/// key's check.
pub fn reserve_key<'a>(
    store: &Store<'a>,
    key: &mut Key<'a>,
    predicted: Option<RecordResult<'a>>,
) -> Result<()> {
    let call = &key.first.call;
    key.status = match reserve(store, call, || Ok(predicted), call.account_id)? {
        Reservation::Acquired { .. } => Status::Reserved(predicted),
        Reservation::Found(record) => Status::Found(record),
    };
    Ok(())
}
