//! A horizon is the set of transactions that had ended at a given moment.
//!
//! Unlike a registered snapshot, a horizon does not hold back vacuum. It uses 64-bit IDs, so it stays correct after
//! transaction ID wraparound.

use pgrx::pg_sys;

/// The transactions that had ended at a given moment. The default value is the empty set.
#[derive(Debug, Default)]
pub struct Horizon {
    /// Every transaction with a lower ID had ended, except those in `running`.
    end: u64,
    /// The sorted IDs of the transactions and subtransactions that were still running.
    running: Vec<u64>,
}

impl Horizon {
    /// Returns the set of transactions that have ended by now. Must not be called on a standby. `next_xid` is a recent
    /// result of `ReadNextFullTransactionId`.
    pub fn now(next_xid: u64) -> Self {
        let widen = |xid: pg_sys::TransactionId| widen(xid.into_inner(), next_xid);
        // SAFETY: the snapshot is static and is copied before another one is taken; `xcnt` and `subxcnt` are the
        // lengths of its arrays.
        unsafe {
            let snapshot = &*pg_sys::GetLatestSnapshot();
            let top_level = (0..snapshot.xcnt as usize).map(|n| *snapshot.xip.add(n));
            let subtransactions = (0..snapshot.subxcnt as usize).map(|n| *snapshot.subxip.add(n));
            let mut running: Vec<u64> = top_level.chain(subtransactions).map(widen).collect();
            running.sort_unstable();
            // The snapshot's lists of running transactions omit this transaction's own IDs and, after an overflow,
            // subtransaction IDs. An omitted ID below `end` would count as ended, so `end` must not exceed any omitted
            // ID. All omitted IDs are at or above the snapshot's `xmin`.
            let own = pg_sys::GetTopTransactionIdIfAny();
            let end = if snapshot.suboverflowed {
                widen(snapshot.xmin)
            } else if own == pg_sys::InvalidTransactionId {
                widen(snapshot.xmax)
            } else {
                widen(snapshot.xmax).min(widen(own))
            };
            Horizon { end, running }
        }
    }

    pub fn contains(&self, xid: u64) -> bool {
        xid < self.end && self.running.binary_search(&xid).is_err()
    }
}

/// Converts a 32-bit transaction ID to the 64-bit ID nearest to `next_xid`. The result is exact for the `xmin` of every
/// row that is not frozen. The `xmin` of a frozen row can appear newer than it is, which at worst causes an unnecessary
/// wait for durability.
pub fn widen(xid: u32, next_xid: u64) -> u64 {
    let distance = xid.wrapping_sub(next_xid as u32) as i32;
    next_xid.saturating_add_signed(distance.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    const EPOCH: u64 = 1 << 32;

    #[test]
    fn ids_are_widened_across_an_epoch_boundary() {
        assert_eq!(widen(700, 1000), 700);
        assert_eq!(widen(u32::MAX, EPOCH + 5), EPOCH - 1);
        assert_eq!(widen(5, EPOCH - 1), EPOCH + 5);
        assert_eq!(widen(u32::MAX, 1000), 0);
    }

    #[test]
    fn a_horizon_excludes_running_later_and_reused_ids() {
        let horizon = Horizon {
            end: 1000,
            running: vec![800, 900],
        };
        assert!(horizon.contains(799) && horizon.contains(999));
        assert!(!horizon.contains(900) && !horizon.contains(1000));
        assert!(!horizon.contains(widen(799, EPOCH + 1000)));
    }
}
