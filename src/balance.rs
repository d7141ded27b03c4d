//! Computes the balance that results from a debit or credit.
//!
//! The CHECK constraint in `sql/src/account.sql` and the statements in `store/statements/accounts.rs` implement the
//! same rule. Keep all three consistent: `store::heap` writes rows without SQL, and so does not evaluate the
//! constraint.

use crate::error::{Error, Result};

/// Whether an amount is subtracted from a balance or added to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    Debit,
    Credit,
}

impl Direction {
    /// Returns the new balance, or `None` if a debit exceeds the balance. Fails with 22003 if a credit overflows
    /// `bigint`.
    pub fn apply(self, balance: i64, amount: i64) -> Result<Option<i64>> {
        match self {
            Direction::Debit => Ok((balance >= amount).then(|| balance - amount)),
            Direction::Credit => balance.checked_add(amount).map(Some).ok_or(Error::Overflow),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_balance_cannot_be_overdrawn_or_overflow() {
        assert_eq!(Direction::Debit.apply(5, 5), Ok(Some(0)));
        assert_eq!(Direction::Debit.apply(5, 6), Ok(None));
        assert_eq!(Direction::Credit.apply(5, 6), Ok(Some(11)));
        assert_eq!(Direction::Credit.apply(i64::MAX, 1), Err(Error::Overflow));
    }
}
