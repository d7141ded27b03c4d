//! Reserves a key and runs its effect once, in the caller's transaction.
//!
//! The primary key arbitrates; the initial lookup is only a fast path for replays. The call whose insert succeeds runs
//! the effect. Any other call reads the record again with a new snapshot.

use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::identity::Identity;
use crate::once::arguments::CheckedRequest;
use crate::once::replay::{wait_until_durable, Durability};
use crate::once::unfinished::{self, ReservationKind};
use crate::once::{count, first_call, visibility};
use crate::pg::transaction;
use crate::record::{replay, IncomingRequest, Outcome, Record, RecordResult, ReplayVerdict};
use crate::store::{Deadline, NewRecord, Store};
use std::rc::Rc;

/// A call with an idempotency key.
pub struct KeyedCall<'a> {
    pub identity: Identity<'a>,
    pub incoming: IncomingRequest<'a>,
    /// The account that the record belongs to, where there is one.
    pub account_id: Option<i64>,
    /// What a first call must satisfy, where its operation has a contract that says so.
    pub contract: Option<Rc<Contract>>,
    /// How long to wait for another transaction that holds the key.
    pub deadline: Deadline,
}

impl<'a> KeyedCall<'a> {
    /// A call under a general identity, for checked arguments.
    pub fn of(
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
                _ => None,
            },
            contract: Some(Rc::clone(&checked.contract)),
            deadline,
        })
    }

    /// Compares the call with the record of its key, and counts the verdict. A verdict that the request is finished is
    /// returned only when the record is durable.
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
        // A call without a request, such as abandon_request, is not a retry.
        if !matches!(self.incoming, IncomingRequest::Nothing) {
            count::verdict(self.identity, record, &verdict, now);
        }
        Ok(verdict)
    }

    /// Rejects an account that row security hides. This comes first, so that no replay, mismatch or wait reveals the
    /// account.
    fn require_visible_account(&self, store: &Store<'a>) -> Result<()> {
        match self.account_id {
            Some(account_id) if !visibility::is_visible(store, account_id)? => Err(
                visibility::missing(store, self.identity.table(), account_id),
            ),
            _ => Ok(()),
        }
    }
}

/// What a first call does.
pub trait Effect<'a> {
    /// The value returned to the caller, in addition to the stored result.
    type Returned;

    /// The expected result, if it is known without waiting. It is inserted with the key, which saves a row version.
    /// [`once`] corrects the record if the actual result differs.
    fn predict(&self, store: &Store<'a>) -> Result<Option<RecordResult<'a>>>;

    /// Runs the effect and returns the result to store. `None` means that the effect rolled itself back, which frees
    /// the key.
    fn perform(&self, store: &Store<'a>) -> Result<(Option<RecordResult<'a>>, Self::Returned)>;
}

/// What a call ended with.
pub enum OnceResult<'a, T> {
    /// This call ran the effect. `created_at` is `None` if it was rolled back.
    Performed {
        returned: T,
        created_at: Option<i64>,
    },
    /// An earlier call did: its stored outcome.
    Replayed(Outcome<'a>),
}

/// Performs an effect if this call is the first under its identity.
pub fn once<'a, E: Effect<'a>>(
    store: &Store<'a>,
    call: &KeyedCall<'a>,
    effect: &E,
) -> Result<OnceResult<'a, E::Returned>> {
    // Every effect on an account moves its balance.
    match reserve(store, call, || effect.predict(store), call.account_id)? {
        Reservation::Found(record) => {
            let verdict = call.evaluate(store, &record, Durability::Session)?;
            verdict.settle().map(OnceResult::Replayed)
        }
        Reservation::Acquired {
            created_at,
            result: predicted,
        } => {
            let (identity, subtransaction) =
                (call.identity.to_owned(), transaction::subtransaction_id());
            unfinished::open(identity, ReservationKind::Running, subtransaction);
            let operation = call.identity.operation();
            // An error, such as an insufficient balance, leaves the call and so rolls back the caller's
            // transaction or savepoint, and the key's record with it: that is how a refused key becomes free.
            let (result, returned) = effect
                .perform(store)
                .inspect_err(|error| count::failed(operation, error))?;
            let created_at = result.map(|_| created_at);
            match result {
                Some(result) if result != predicted => store.finish(call.identity, &result)?,
                Some(_) => {}
                None => store.forget(call.identity)?,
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

/// How often a call may lose the insert and then find no record, before it fails with 40001.
pub const ROUNDS: usize = 100;

/// The result of [`reserve`].
pub enum Reservation<'a> {
    /// The key is ours since now.
    Acquired {
        created_at: i64,
        /// What is stored with it.
        result: RecordResult<'a>,
    },
    Found(Record<'a>),
}

/// Reserves the key, or returns its record. `predict` is what is stored if the key is won, where
/// that can be told before the effect; else the record is pending. `moved_account` is the account whose
/// balance this call moves if it wins.
pub fn reserve<'a>(
    store: &Store<'a>,
    call: &KeyedCall<'a>,
    predict: impl Fn() -> Result<Option<RecordResult<'a>>>,
    moved_account: Option<i64>,
) -> Result<Reservation<'a>> {
    if unfinished::is_busy()
        && unfinished::is_open(&call.identity.to_owned()) == Some(ReservationKind::Running)
    {
        return Err(Error::KeyUsedByOwnEffect);
    }
    call.require_visible_account(store)?;
    for _ in 0..ROUNDS {
        if let Some(record) = store.find(call.identity)? {
            return Ok(Reservation::Found(record));
        }
        // A read-only transaction fails before waiting for the holder.
        store.prevent_if_read_only();
        if call.deadline.is_bounded() && !store.wait_for_holder(call.identity, call.deadline)? {
            return Err(Error::InProgress);
        }
        first_call::first_call(call.contract.as_deref(), call.identity, &call.incoming)?;
        let result = predict()?.unwrap_or(RecordResult::PENDING);
        let reserved = store.reserve(&NewRecord {
            identity: call.identity,
            request: &call
                .incoming
                .stored(store.memory(), call.contract.as_deref()),
            result: &result,
            moved_account,
            deadline: call.deadline,
        })?;
        if let Some(created_at) = reserved {
            return Ok(Reservation::Acquired { created_at, result });
        }
    }
    Err(Error::SerializationFailure)
}
