//! The steps that `debit_batch` and `run_batch` share. An item is one position in the arrays, and several items can
//! have the same key.

mod report;
mod reserve;

pub use report::report;
pub use reserve::{reserve_keys, try_together};

use crate::error::{Error, Result};
use crate::once::KeyedCall;
use crate::once::first_call::check_first_call;
use crate::once::unfinished::{self, ReservationKind};
use crate::pg::memory::allocator;
use crate::pg::transaction;
use crate::record::{Record, RecordResult, StoredRequest};
use crate::store::Store;
use crate::value::Json;

/// An item whose arguments are valid.
pub struct Item<'a> {
    /// The position in the arrays, from 0.
    pub index: usize,
    pub call: KeyedCall<'a>,
    /// Whether the item passes the checks of a first call. If not, it can only be a retry.
    is_admitted: bool,
}

/// A distinct key of a batch, with its items.
pub struct Key<'a> {
    /// The item that is performed if the key is new: the first one that is admitted, if any is.
    pub first: Item<'a>,
    repeats: Vec<Item<'a>>,
    pub status: Status<'a>,
}

pub enum Status<'a> {
    /// No record has been found.
    Absent,
    /// The key's account does not exist, or row security hides it.
    NoAccount,
    Found(Record<'a>),
    /// This call has inserted a record, which is pending or has this predicted result.
    Reserved(Option<RecordResult<'a>>),
    Performed {
        stored: RecordResult<'a>,
        /// The whole response, of which the contract may store less.
        response: Option<Json<'a>>,
    },
}

impl<'a> Key<'a> {
    /// Whether the call has yet to reserve this key.
    pub fn is_new(&self) -> bool {
        matches!(self.status, Status::Absent) && self.first.is_admitted
    }

    pub fn is_reserved(&self) -> bool {
        matches!(self.status, Status::Reserved(_))
    }

    /// The request that a new record of this key stores.
    pub fn stored_request(&self, store: &Store<'a>) -> StoredRequest<'a> {
        let call = &self.first.call;
        call.incoming
            .to_stored(store.memory(), call.contract.as_deref())
    }
}

/// Groups a batch's calls, of which an invalid one is `None`, by key. The keys are in the order of the primary key, so
/// that two batches cannot deadlock. Fails with 55000 inside the effect of one of the keys.
pub fn keys_of<'a>(calls: impl Iterator<Item = Option<KeyedCall<'a>>>) -> Result<Vec<Key<'a>>> {
    let mut items = allocator::collect(calls.enumerate().filter_map(|(index, call)| {
        let call = call?;
        let checked = check_first_call(call.contract.as_deref(), call.identity, &call.incoming);
        Some(Item {
            index,
            call,
            is_admitted: checked.is_ok(),
        })
    }));
    // The sort is stable, so the items of a key stay in their order.
    items.sort_by_cached_key(|item| (item.call.identity, !item.is_admitted));
    let mut keys: Vec<Key<'a>> = allocator::with_capacity(items.len());
    for item in items {
        let identity = item.call.identity;
        match keys.last_mut() {
            Some(key) if key.first.call.identity == identity => {
                allocator::push(&mut key.repeats, item);
            }
            _ if unfinished::held_as(identity) == Some(ReservationKind::Running) => {
                return Err(Error::OwnEffect);
            }
            _ => keys.push(Key {
                first: item,
                repeats: vec![],
                status: Status::Absent,
            }),
        }
    }
    Ok(keys)
}

/// Returns the keys in the order of their first items. The slice keeps its own order, which is that of the locks.
pub fn in_item_order<'k, 'a>(keys: &'k mut [&mut Key<'a>]) -> Vec<&'k mut Key<'a>> {
    let mut in_order = allocator::collect(keys.iter_mut().map(|key| &mut **key));
    in_order.sort_unstable_by_key(|key| key.first.index);
    in_order
}

/// Passes the reserved keys to `effect`, if there are any. Meanwhile, a nested call with one of them is rejected.
pub fn perform_reserved<'a>(
    keys: &mut [Key<'a>],
    effect: impl FnOnce(&mut [&mut Key<'a>]) -> Result<()>,
) -> Result<()> {
    let mut reserved = allocator::collect(keys.iter_mut().filter(|key| key.is_reserved()));
    if !reserved.is_empty() {
        let identities = reserved.iter().map(|key| key.first.call.identity);
        unfinished::open_batch(identities, transaction::subtransaction_id());
        effect(&mut reserved)?;
        unfinished::close_running();
    }
    Ok(())
}
