//! Tracks the position of a purge round in one table. A round starts where the previous one stopped, and wraps around.

/// The counters in a row of `idempotency_purge_state`.
#[derive(Default)]
pub struct Progress {
    pub next_block: i64,
    /// The item number in `next_block` at which the next batch starts. For a distributed table, the field instead holds
    /// the number of expired records in the current block range that could not be purged.
    pub next_item: i32,
    pub blocks_total: i64,
    /// The number of blocks that this round has read or skipped.
    pub blocks_passed: i64,
    pub records_purged: i64,
}

/// The result of a batch, and where the next one starts.
pub struct Batch {
    pub purged: i64,
    pub next_block: i64,
    pub next_item: i32,
}

impl Progress {
    /// Returns the start and the exclusive end of the next blocks to scan, which stop at the end of the round or of the
    /// table. If `next_block` has reached the end of the table, first resets it to block 0.
    pub fn remaining(&mut self) -> [i64; 2] {
        if self.next_block >= self.blocks_total {
            self.next_block = 0;
        }
        let round_end = self.next_block + self.blocks_total - self.blocks_passed;
        [self.next_block, round_end.min(self.blocks_total)]
    }

    /// Whether the round's scan of this table has not advanced yet.
    pub fn is_at_start(&self) -> bool {
        self.blocks_passed == 0 && self.next_item == 0
    }

    /// Moves to the start of `block` if it lies ahead, and counts the blocks before it as passed.
    pub fn skip_to(&mut self, block: i64) {
        if block > self.next_block {
            self.blocks_passed += block - self.next_block;
            self.next_block = block;
            self.next_item = 0;
        }
    }

    pub fn advance(&mut self, batch: &Batch) {
        self.skip_to(batch.next_block);
        self.next_item = batch.next_item;
        self.records_purged += batch.purged;
    }

    /// Ends the round without reading the remaining blocks: it is over once `blocks_passed` equals `blocks_total`.
    pub fn finish(&mut self) {
        self.blocks_total = self.blocks_passed;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_round_passes_each_block_once_from_where_the_previous_one_stopped() {
        let mut progress = Progress {
            next_block: 3,
            blocks_total: 5,
            ..Progress::default()
        };
        assert_eq!(progress.remaining(), [3, 5]);
        progress.skip_to(5);
        assert_eq!(progress.remaining(), [0, 3]);
        progress.advance(&Batch {
            purged: 1,
            next_block: 1,
            next_item: 8,
        });
        progress.skip_to(1);
        assert_eq!((progress.remaining(), progress.next_item), ([1, 3], 8));
        progress.skip_to(2);
        assert_eq!((progress.remaining(), progress.next_item), ([2, 3], 0));
        progress.finish();
        assert_eq!(progress.remaining(), [2, 2]);
    }
}
