//! Tracks the attempts that the current transaction has acted on, for two purposes: to prevent it from finishing an
//! attempt whose record is not committed yet, and to provide the attempt that `current_request` returns.
//!
//! Rolling back to a savepoint restores the attempt that `current_request` returned at the savepoint, and undoes later
//! calls of [`prevent_commit`].

use crate::error::{Error, Result};
use crate::identity::OwnedIdentity;
use crate::once::unfinished::SubTransactionId;
use crate::pg::memory::allocator;
use crate::record::FencingToken;
use core::cell::RefCell;
use core::mem::ManuallyDrop;
use std::collections::HashSet;

#[derive(Default)]
struct TransactionAttempts {
    /// The attempts that this transaction began or took over, with their fencing tokens. Entries are not removed by a
    /// rollback to a savepoint. A leftover entry is harmless: its token is no longer in the record, and matches again
    /// only if this transaction begins another attempt with the same token.
    begun: HashSet<(OwnedIdentity, FencingToken)>,
    /// The subtransactions that finished an attempt listed in `begun`, as `idempotency.transactional_tests` allows. The
    /// transaction cannot commit unless this list is empty. Innermost last, without duplicates.
    commit_prevented_by: Vec<SubTransactionId>,
    /// For each open subtransaction, the attempt that it last acted on: its [`OwnedIdentity`] and attempt number. The
    /// innermost subtransaction is last, and `current_request` returns its attempt.
    current: Vec<(SubTransactionId, OwnedIdentity, i32)>,
}

thread_local! {
    /// Never dropped, because transaction callbacks can use it after `exit()` has run the destructors.
    static ATTEMPTS: RefCell<ManuallyDrop<TransactionAttempts>> = RefCell::default();
}

impl TransactionAttempts {
    fn prevent_commit(&mut self, subtransaction: SubTransactionId) {
        if self.commit_prevented_by.last() != Some(&subtransaction) {
            allocator::push(&mut self.commit_prevented_by, subtransaction);
        }
    }

    fn set_current(
        &mut self,
        identity: OwnedIdentity,
        number: i32,
        subtransaction: SubTransactionId,
    ) {
        // Keep only the latest entry per subtransaction, because a transaction may act on thousands of attempts.
        self.current
            .pop_if(|(created_in, ..)| *created_in == subtransaction);
        allocator::push(&mut self.current, (subtransaction, identity, number));
    }

    /// Moves the entries of the subtransaction `ended` to its `parent`, or discards them if `parent` is `None` (a
    /// rollback). Only the innermost subtransaction can end, so its entries are at the end of each list.
    fn subtransaction_ended(&mut self, ended: SubTransactionId, parent: Option<SubTransactionId>) {
        let prevented = self
            .commit_prevented_by
            .pop_if(|created_in| *created_in == ended);
        let current = self.current.pop_if(|(created_in, ..)| *created_in == ended);
        let Some(parent) = parent else {
            return;
        };
        if prevented.is_some() {
            self.prevent_commit(parent);
        }
        if let Some((_, identity, number)) = current {
            self.set_current(identity, number, parent);
        }
    }
}

/// Records that this transaction began or took over the attempt with `token`, so that its record is uncommitted.
pub(super) fn add_begun(identity: OwnedIdentity, token: FencingToken) {
    ATTEMPTS.with_borrow_mut(|attempts| {
        allocator::reserve(|| attempts.begun.try_reserve(1));
        attempts.begun.insert((identity, token));
    });
}

pub(super) fn has_begun(identity: OwnedIdentity, token: FencingToken) -> bool {
    ATTEMPTS.with_borrow(|attempts| attempts.begun.contains(&(identity, token)))
}

/// Makes the transaction's commit fail, unless `subtransaction` is rolled back first.
pub(super) fn prevent_commit(subtransaction: SubTransactionId) {
    ATTEMPTS.with_borrow_mut(|attempts| attempts.prevent_commit(subtransaction));
}

/// Records the attempt that `subtransaction` last acted on, for `current_request`.
pub(super) fn set_current(identity: OwnedIdentity, number: i32, subtransaction: SubTransactionId) {
    ATTEMPTS.with_borrow_mut(|attempts| attempts.set_current(identity, number, subtransaction));
}

/// Returns the [`OwnedIdentity`] and attempt number of the attempt that the transaction last acted on.
pub fn current() -> Option<(OwnedIdentity, i32)> {
    ATTEMPTS.with_borrow(|attempts| {
        let last = attempts.current.last();
        last.map(|(_, identity, number)| (identity.clone(), *number))
    })
}

/// Called before commit. Fails if an attempt was finished in the transaction that began it.
pub fn check() -> Result<()> {
    ATTEMPTS.with_borrow(|attempts| match attempts.commit_prevented_by[..] {
        [] => Ok(()),
        _ => Err(Error::TransactionalTest),
    })
}

/// Called at the end of a subtransaction. `parent` is `None` if it was rolled back.
pub fn subtransaction_ended(ended: SubTransactionId, parent: Option<SubTransactionId>) {
    ATTEMPTS.with_borrow_mut(|attempts| attempts.subtransaction_ended(ended, parent));
}

/// Discards the tracked attempts. Called at the end of a transaction.
pub fn clear() {
    ATTEMPTS.with_borrow_mut(|attempts| {
        // Skip the reset in the common case of a transaction without attempts. Assigning a new value, unlike clearing
        // the collections, also frees their memory.
        if !attempts.begun.is_empty() || !attempts.current.is_empty() {
            **attempts = TransactionAttempts::default();
        }
    });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::identity::Identity;
    use crate::value::tests::text;

    fn identity(key: &str) -> OwnedIdentity {
        let [scope, operation, request_key] = ["s", "o:v1", key].map(text);
        Identity::Request {
            scope,
            operation,
            request_key,
        }
        .to_owned()
    }

    #[test]
    fn attempts_are_tracked_until_the_transaction_ends() {
        let (token, other) = ([1; 16], [2; 16]);
        let (top_level, savepoint, attempt_number) = (1, 2, 3);
        add_begun(identity("k"), token);
        assert!(has_begun(identity("k"), token) && !has_begun(identity("k"), other));
        assert_eq!(check(), Ok(()));
        prevent_commit(savepoint);
        assert_eq!(check(), Err(Error::TransactionalTest));
        subtransaction_ended(savepoint, None); // a rollback
        assert_eq!(check(), Ok(()));
        clear();
        assert!(!has_begun(identity("k"), token));
        set_current(identity("k"), attempt_number, top_level);
        assert_eq!(current(), Some((identity("k"), attempt_number)));
        clear();
        assert_eq!(current(), None);
    }

    #[test]
    fn memory_does_not_grow_with_the_number_of_savepoints() {
        let mut attempts = TransactionAttempts::default();
        attempts.set_current(identity("first"), 1, 1);
        for savepoint in 2..100 {
            attempts.set_current(identity("committed"), 2, savepoint);
            attempts.prevent_commit(savepoint);
            attempts.subtransaction_ended(savepoint, Some(1));
            attempts.set_current(identity("rolled back"), 3, savepoint + 100);
            attempts.prevent_commit(savepoint + 100);
            attempts.subtransaction_ended(savepoint + 100, None);
        }
        assert_eq!(attempts.current, [(1, identity("committed"), 2)]);
        assert_eq!(attempts.commit_prevented_by, [1]);
    }
}
