//! What the current transaction has done with attempts: which it has begun, so that none is finished before its record
//! is durable, and which is the current one for `current_request`.
//!
//! A rollback to a savepoint undoes what was noted since.

use crate::error::{Error, Result};
use crate::identity::OwnedIdentity;
use crate::once::unfinished::SubTransactionId;
use crate::pg::memory::allocator;
use crate::record::FencingToken;
use core::cell::RefCell;
use std::collections::HashSet;

#[derive(Default)]
struct TransactionAttempts {
    /// Those begun or taken over. A rollback to a savepoint leaves them here, which is harmless: their tokens are never
    /// valid again, except in this transaction.
    begun: HashSet<(OwnedIdentity, FencingToken)>,
    /// The subtransactions in which one of these was finished, the innermost last. Each is here once.
    prevent_commit: Vec<SubTransactionId>,
    /// The attempt, with its number, that each subtransaction has acted on last; the innermost last.
    current: Vec<(SubTransactionId, OwnedIdentity, i32)>,
}

thread_local! {
    static ATTEMPTS: RefCell<TransactionAttempts> = RefCell::default();
}

impl TransactionAttempts {
    fn prevent_commit(&mut self, subtransaction: SubTransactionId) {
        if self.prevent_commit.last() != Some(&subtransaction) {
            allocator::push(&mut self.prevent_commit, subtransaction);
        }
    }

    fn set_current(
        &mut self,
        identity: OwnedIdentity,
        number: i32,
        subtransaction: SubTransactionId,
    ) {
        // A transaction may act on thousands, of which only the last is asked for.
        self.current
            .pop_if(|(created_in, ..)| *created_in == subtransaction);
        allocator::push(&mut self.current, (subtransaction, identity, number));
    }

    /// The subtransaction that ends is the innermost one, whose entries are the last.
    fn subtransaction_ended(&mut self, ended: SubTransactionId, into: Option<SubTransactionId>) {
        let prevents = self
            .prevent_commit
            .pop_if(|created_in| *created_in == ended);
        let current = self.current.pop_if(|(created_in, ..)| *created_in == ended);
        let Some(parent) = into else {
            return;
        };
        if prevents.is_some() {
            self.prevent_commit(parent);
        }
        if let Some((_, identity, number)) = current {
            self.set_current(identity, number, parent);
        }
    }
}

/// Notes that this transaction has begun an attempt or taken it over.
pub(super) fn add_begun(identity: OwnedIdentity, token: FencingToken) {
    ATTEMPTS.with_borrow_mut(|attempts| {
        allocator::reserve(|| attempts.begun.try_reserve(1));
        attempts.begun.insert((identity, token));
    });
}

pub(super) fn has_begun(identity: OwnedIdentity, token: FencingToken) -> bool {
    ATTEMPTS.with_borrow(|attempts| attempts.begun.contains(&(identity, token)))
}

/// Lets the commit fail, unless this subtransaction is rolled back.
pub(super) fn prevent_commit(subtransaction: SubTransactionId) {
    ATTEMPTS.with_borrow_mut(|attempts| attempts.prevent_commit(subtransaction));
}

/// Makes an attempt the current one of this subtransaction.
pub(super) fn set_current(identity: OwnedIdentity, number: i32, subtransaction: SubTransactionId) {
    ATTEMPTS.with_borrow_mut(|attempts| attempts.set_current(identity, number, subtransaction));
}

/// The attempt that the transaction has acted on last, and its number.
pub fn current() -> Option<(OwnedIdentity, i32)> {
    ATTEMPTS.with_borrow(|attempts| {
        let last = attempts.current.last();
        last.map(|(_, identity, number)| (identity.clone(), *number))
    })
}

/// Called before commit. Fails if an attempt was finished in the transaction that began it.
pub fn check() -> Result<()> {
    ATTEMPTS.with_borrow(|attempts| match attempts.prevent_commit[..] {
        [] => Ok(()),
        _ => Err(Error::TransactionalTest),
    })
}

/// Called at the end of a subtransaction, with its parent if it was committed.
pub fn subtransaction_ended(ended: SubTransactionId, into: Option<SubTransactionId>) {
    ATTEMPTS.with_borrow_mut(|attempts| attempts.subtransaction_ended(ended, into));
}

/// Called at the end of a transaction.
pub fn clear() {
    ATTEMPTS.with_borrow_mut(|attempts| {
        // Assigned only if needed, since most transactions have none. It frees the memory of those with thousands.
        if !attempts.begun.is_empty() || !attempts.current.is_empty() {
            *attempts = TransactionAttempts::default();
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
    fn what_was_begun_and_finished_is_known_until_the_transaction_ends() {
        let (own, other) = ([1; 16], [2; 16]);
        add_begun(identity("k"), own);
        assert!(has_begun(identity("k"), own) && !has_begun(identity("k"), other));
        assert_eq!(check(), Ok(()));
        prevent_commit(2);
        assert_eq!(check(), Err(Error::TransactionalTest));
        subtransaction_ended(2, None);
        assert_eq!(check(), Ok(()));
        clear();
        assert!(!has_begun(identity("k"), own));
        set_current(identity("k"), 3, 1);
        assert_eq!(current(), Some((identity("k"), 3)));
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
        assert_eq!(attempts.prevent_commit, [1]);
    }
}
