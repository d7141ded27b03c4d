//! Positions in the local write-ahead log. Call these functions on a primary only.

use crate::pg::compat;
use crate::pg::durability::horizon::widen;
use pgrx::pg_sys::{self, XLogRecPtr};

const PAGE_SIZE: u64 = pg_sys::XLOG_BLCKSZ as u64;

pub fn flush_position() -> XLogRecPtr {
    // SAFETY: recovery has ended; the timeline argument is optional.
    unsafe { pg_sys::GetFlushRecPtr(core::ptr::null_mut()) }
}

/// The end of the last WAL record.
pub fn insert_position() -> XLogRecPtr {
    // SAFETY: `GetXLogInsertRecPtr` takes the lock that it needs, and `wal_segment_size` is constant after startup.
    unsafe {
        record_end(
            pg_sys::GetXLogInsertRecPtr(),
            pg_sys::wal_segment_size as u64,
        )
    }
}

/// Converts the start of the next WAL record to the end of the previous record. The two differ by a page header when a
/// record fills its page, and `XLogFlush` rejects a position past the last record.
fn record_end(next_record: XLogRecPtr, segment_size: u64) -> XLogRecPtr {
    let header_size = if next_record % segment_size < PAGE_SIZE {
        size_of::<pg_sys::XLogLongPageHeaderData>()
    } else {
        size_of::<pg_sys::XLogPageHeaderData>()
    } as u64;
    if next_record % PAGE_SIZE == header_size {
        next_record - header_size
    } else {
        next_record
    }
}

/// Flushes WAL up to `lsn`, which must be the end of a WAL record, or zero to flush nothing.
pub fn flush(lsn: XLogRecPtr) {
    // SAFETY: recovery has ended, and `lsn` is not past the last record.
    unsafe { pg_sys::XLogFlush(lsn) };
}

/// Returns the current flush position, and makes sure that the standbys can reach it. The WAL writer flushes whole
/// pages, so a position on a page boundary can be inside a WAL record. A standby cannot apply a partial record, so in
/// that case the rest of the WAL is flushed too.
pub fn position_for_standbys() -> XLogRecPtr {
    let position = flush_position();
    if position.is_multiple_of(PAGE_SIZE) {
        flush(insert_position());
    }
    position
}

/// Returns the WAL position up to which a flush makes an asynchronous commit of `xid` durable, or zero if no flush is
/// needed. Also returns zero for an ID outside the range of `pg_xact`, which can come from a frozen row or from another
/// Citus node.
pub fn async_commit_position(xid: u32, next_xid: u64) -> XLogRecPtr {
    // SAFETY: as in pg_xact_status(), the lock prevents truncation between the range check and the lookup. After an
    // error, the abort of the (sub)transaction releases the lock.
    unsafe {
        let lock = pgrx::XactTruncationLock!().get();
        pg_sys::LWLockAcquire(lock, pg_sys::LWLockMode::LW_SHARED);
        let oldest = widen(compat::oldest_clog_xid().into_inner(), next_xid);
        let position = if (oldest..next_xid).contains(&widen(xid, next_xid)) {
            pg_sys::TransactionIdGetCommitLSN(xid.into())
        } else {
            0
        };
        pg_sys::LWLockRelease(lock);
        position
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_after_a_page_header_moves_to_the_page_boundary() {
        const SEGMENT: u64 = 16 << 20;
        // A segment's first page has a header of 40 bytes, and the others have one of 24.
        let second_page = SEGMENT + PAGE_SIZE;
        assert_eq!(record_end(SEGMENT + 40, SEGMENT), SEGMENT);
        assert_eq!(record_end(second_page + 24, SEGMENT), second_page);
        assert_eq!(record_end(second_page + 40, SEGMENT), second_page + 40);
    }
}
