//! Reserves a key and runs its effect once, in the caller's transaction.
//!
//! The primary key decides between concurrent calls; the initial lookup is only a fast path for replays. The call whose
//! insert succeeds runs the effect. Any other call reads the record again with a new snapshot.

use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::identity::Identity;
use crate::once::arguments::CheckedRequest;
use crate::once::replay::{Durability, wait_until_durable};
use crate::once::unfinished::{self, ReservationKind};
use crate::once::{count, first_call, visibility};
use crate::pg::transaction;
use crate::record::{IncomingRequest, Outcome, Record, RecordResult, ReplayVerdict, replay};
use crate::store::{Deadline, NewRecord, Store, Wait};
use std::rc::Rc;

/// A call with an idempotency key.
pub struct KeyedCall<'a> {
    pub identity: Identity<'a>,
    pub incoming: IncomingRequest<'a>,
    /// The account that the record belongs to. Only debits and credits have one.
    pub account_id: Option<i64>,
    /// The contract whose limits and storage settings apply if the key has no record yet. `None` for `debit_once` and
    /// `consume_once`.
    pub contract: Option<Rc<Contract>>,
    /// How long to wait for another transaction that holds the key.
    pub deadline: Deadline,
}

impl<'a> KeyedCall<'a> {
    /// Builds a call from a validated scope, operation and request key. Fails like [`CheckedRequest::identity`].
    pub fn new(
        checked: &CheckedRequest<'a>,
        incoming: IncomingRequest<'a>,
        deadline: Deadline,
    ) -> Result<Self> {
        let identity = checked.identity()?;
        Ok(KeyedCall {
            identity,
            incoming,
            account_id: match identity {
                Identity::Debit { account_id, .. } => Some(account_id),
                _ => None, // A credit's identity does not include its account.
            },
            contract: Some(Rc::clone(&checked.contract)),
            deadline,
        })
    }

    /// Decides whether the key's existing record can be replayed for this call, and counts the verdict in the metrics.
    /// Before reporting a finished record, waits until the record is durable; fails with 55P03 if the wait times out.
    pub fn evaluate(
        &self,
        store: &Store<'a>,
        record: &Record<'a>,
        durability: Durability,
    ) -> Result<ReplayVerdict<'a>> {
        let now = store.now();
        let verdict = replay(record, &self.incoming, now);
        if let ReplayVerdict::Replay(_) | ReplayVerdict::Abandoned | ReplayVerdict::Gone = verdict {
            wait_until_durable(store, self.identity.operation(), self.deadline, durability)?;
        }
        // A call that passes no request body, such as `abandon_request`, is not a retry, so it is not counted.
        if !matches!(self.incoming, IncomingRequest::Nothing) {
            count::verdict(self.identity, record, &verdict, now);
        }
        Ok(verdict)
    }

    /// Rejects the call if row security hides its account. Call this before looking up the record, so that no replay,
    /// mismatch or wait reveals that the account exists.
    fn require_visible_account(&self, store: &Store<'a>) -> Result<()> {
        match self.account_id {
            Some(account_id) if !visibility::is_visible(store, account_id)? => {
                Err(store.account_not_found(self.identity.table(), account_id))
            }
            _ => Ok(()),
        }
    }
}

/// The work that [`once`] runs for the first call with a key.
pub trait Effect<'a> {
    /// An additional value that the effect returns to the caller of [`once`]. It is not stored, so a replay lacks it.
    type Returned;

    /// Returns the result that the effect is expected to have, if that is known without waiting. The result is inserted
    /// with the key, which avoids a later update. [`once`] corrects the record if the actual result differs.
    fn predict(&self, store: &Store<'a>) -> Result<Option<RecordResult<'a>>>;

    /// Runs the effect and returns the result to store. `None` means that the effect rolled itself back, which frees
    /// the key.
    fn perform(&self, store: &Store<'a>) -> Result<(Option<RecordResult<'a>>, Self::Returned)>;
}

/// The result of [`once`]: the effect either ran or was replayed.
pub enum OnceResult<'a, T> {
    /// This call ran the effect. `created_at` is the record's creation time, or `None` if the effect rolled itself back
    /// and the record was deleted.
    Performed {
        returned: T,
        created_at: Option<i64>,
    },
    /// An earlier call ran the effect, and this is its stored outcome.
    Replayed(Outcome<'a>),
}

/// Runs the effect if the key has no record, and otherwise replays the stored outcome. Fails if the record belongs to a
/// different request or cannot be replayed, and passes on the errors of [`reserve`] and of the effect.
pub fn once<'a, E: Effect<'a>>(
    store: &Store<'a>,
    call: &KeyedCall<'a>,
    effect: &E,
) -> Result<OnceResult<'a, E::Returned>> {
    // `call.account_id` is the `updated_account`, because an effect that has an account always updates its balance.
    match reserve(store, call, || effect.predict(store), call.account_id)? {
        Reservation::Found(record) => {
            let verdict = call.evaluate(store, &record, Durability::Session)?;
            verdict.into_result().map(OnceResult::Replayed)
        }
        Reservation::Acquired {
            created_at,
            result: predicted,
        } => {
            // Track the effect while it runs, so that a nested call with the same key is rejected.
            let identity = call.identity.to_owned();
            let subtransaction = transaction::subtransaction_id();
            unfinished::open(identity, ReservationKind::Running, subtransaction);
            let operation = call.identity.operation();
            // An error, such as an insufficient balance, aborts the caller's transaction or subtransaction. That rolls
            // back the record too, which frees the key.
            let (result, returned) = effect
                .perform(store)
                .inspect_err(|error| count::failed(operation, error))?;
            // The record already holds `predicted`, so it is updated only if the result differs. Without a result, the
            // effect has rolled itself back, so the record is deleted and has no creation time.
            let created_at = result.map(|_| created_at);
            match result {
                Some(result) if result != predicted => store.finish(call.identity, &result)?,
                Some(_) => {}
                None => store.delete_reservation(call.identity)?,
            }
            unfinished::close_running();
            if let Some(result) = result {
                count::performed(operation, result.state);
            }
            Ok(OnceResult::Performed {
                returned,
                created_at,
            })
        }
    }
}

/// The maximum number of tries for a call that keeps losing races with other transactions. After the last try the call
/// fails, normally with 40001.
pub const MAX_TRIES: usize = 100;

/// The result of [`reserve`].
pub enum Reservation<'a> {
    /// This call inserted the record, and now holds the key.
    Acquired {
        created_at: i64,
        /// The result stored in the new record: the predicted result, or `RecordResult::PENDING` if there was none.
        result: RecordResult<'a>,
    },
    Found(Record<'a>),
}

/// Inserts a record for the key, or returns the existing one. The new record holds the result of `predict`, or is
/// pending if that is `None`. `updated_account` is the account whose balance the caller updates after an insert.
///
/// Fails with 55P03 if the deadline passes while another transaction holds the key, and with 40001 after [`MAX_TRIES`]
/// conflicting inserts.
pub fn reserve<'a>(
    store: &Store<'a>,
    call: &KeyedCall<'a>,
    predict: impl Fn() -> Result<Option<RecordResult<'a>>>,
    updated_account: Option<i64>,
) -> Result<Reservation<'a>> {
    if unfinished::held_as(call.identity) == Some(ReservationKind::Running) {
        return Err(Error::OwnEffect); // The key's own effect is making this call.
    }
    call.require_visible_account(store)?;
    for _ in 0..MAX_TRIES {
        if let Some(record) = store.find(call.identity)? {
            return Ok(Reservation::Found(record));
        }
        // A read-only transaction cannot insert the record, so fail now instead of after waiting for another
        // transaction to release the key.
        store.prevent_if_read_only();
        // Without a deadline, the insert itself waits. If it then conflicts, the next try finds the record.
        if call.deadline.is_finite()
            && store.wait_for_holder(call.identity, call.deadline)? == Wait::TimedOut
        {
            return Err(Error::InProgress);
        }
        let contract = call.contract.as_deref();
        first_call::check_first_call(contract, call.identity, &call.incoming)?;
        let result = predict()?.unwrap_or(RecordResult::PENDING);
        let reserved = store.reserve(&NewRecord {
            identity: call.identity,
            request: &call.incoming.to_stored(store.memory(), contract),
            result: &result,
            updated_account,
            deadline: call.deadline,
        })?;
        if let Some(created_at) = reserved {
            return Ok(Reservation::Acquired { created_at, result });
        }
    }
    Err(Error::Serialization)
}
