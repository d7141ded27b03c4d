//! Classifies the errors that a batch's effect raises, and finds the message that caused an error.

use core::ops::Range;

/// Whether a SQLSTATE reports a problem of the server (connection, transaction state, locks, resources or files) rather
/// than of a message. Such an error aborts the whole batch, so that no valid message is reported as failed.
pub fn is_server_error(sqlstate: &str) -> bool {
    const CLASSES: [&str; 8] = ["08", "25", "40", "53", "57", "58", "72", "F0"];
    ["55P03", "XX001", "XX002"].contains(&sqlstate)
        || CLASSES.iter().any(|class| sqlstate.starts_with(class))
}

/// Whether a SQLSTATE is XX000 (`internal_error`). Such an error does not prove that the message is at fault, so the
/// effect is run once more. Extensions raise XX000 for bad input, but the server also raises it in rare races between
/// sessions, such as on a row whose update is being rolled back.
pub fn may_be_internal(sqlstate: &[u8]) -> bool {
    sqlstate == b"XX000"
}

/// The number of failed messages after which a set-based effect no longer receives the whole rest of the batch. Passing
/// it after every failure takes quadratic time, but splitting it can separate messages that the effect checks together.
const FAILURES_BEFORE_NARROWING: usize = 8;

/// Chooses the range of a batch's messages to run in the next subtransaction. After an error, it narrows the range
/// until the failing message is isolated.
#[derive(Debug)]
pub struct FailureSearch {
    count: usize,
    next: Range<usize>,
    /// The end (exclusive) of a failed range that is being bisected because the failing message is not yet known.
    suspected: Option<usize>,
    failures: usize,
    /// The index after the latest failed message.
    resumed_at: usize,
    /// The length of the longest range to run. Narrowing sets it to the distance between the last two failed messages,
    /// and each success doubles it, so that finding a failure costs in proportion to the messages around it.
    width: usize,
}

impl FailureSearch {
    pub fn new(count: usize) -> Self {
        FailureSearch {
            count,
            next: 0..count,
            suspected: None,
            failures: 0,
            resumed_at: 0,
            width: count,
        }
    }

    pub fn next(&self) -> Option<Range<usize>> {
        (!self.next.is_empty()).then(|| self.next.clone())
    }

    /// Records that the current range was applied, and advances past it.
    pub fn record_success(&mut self) {
        self.width = self.count.min(2 * self.width);
        self.continue_from(self.next.end);
    }

    /// Records that the current range was rolled back. `index` is the index, among all messages of the search, of the
    /// message that raised the error, if known. Returns the failing message's index once it is isolated, and the search
    /// then skips that message. Returns `None` if a smaller range must be run first.
    pub fn record_failure(&mut self, index: Option<usize>) -> Option<usize> {
        let Range { start, end } = self.next;
        if end - start == 1 || index == Some(start) {
            self.suspected = None;
            self.failures += 1;
            // A per-message effect stops at the failing message, so a long range costs it nothing.
            if index.is_none() && self.failures >= FAILURES_BEFORE_NARROWING {
                self.width = start + 1 - self.resumed_at;
            }
            self.resumed_at = start + 1;
            self.continue_from(self.resumed_at);
            return Some(start);
        }
        match index {
            Some(index) => self.next = start..index,
            None => {
                self.suspected = Some(end);
                self.continue_from(start);
            }
        }
        None
    }

    fn continue_from(&mut self, start: usize) {
        self.suspected = self.suspected.filter(|&end| end > start);
        self.next = match self.suspected {
            Some(end) => start..start + (end - start).div_ceil(2),
            None => start..self.count.min(start + self.width),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_faults_are_recognized_by_sqlstate() {
        for server in [
            "40001", "40P01", "55P03", "57014", "57P01", "53100", "25006", "58030", "72000",
            "F0000", "F0001", "XX001", "XX002",
        ] {
            assert!(is_server_error(server), "{server}");
        }
        for message in [
            "P0001", "22P02", "23505", "55000", "2D000", "54001", "XX000",
        ] {
            assert!(!is_server_error(message), "{message}");
            assert_eq!(may_be_internal(message.as_bytes()), message == "XX000");
        }
    }

    /// Runs a search over `count` messages, of which those in `failing` raise errors. `is_identified` is whether an
    /// error identifies its message. Returns the applied messages in order, the failed messages, and the total number
    /// of message executions.
    fn search(
        count: usize,
        failing: &[usize],
        is_identified: bool,
    ) -> (Vec<usize>, Vec<usize>, usize) {
        let (mut applied, mut failed, mut tried) = (vec![], vec![], 0);
        let mut search = FailureSearch::new(count);
        while let Some(range) = search.next() {
            let first = range.clone().find(|n| failing.contains(n));
            tried += match first {
                Some(first) if is_identified => first + 1 - range.start,
                _ => range.len(),
            };
            match first {
                None => {
                    applied.extend(range);
                    search.record_success();
                }
                Some(first) => failed.extend(search.record_failure(is_identified.then_some(first))),
            }
        }
        (applied, failed, tried)
    }

    #[test]
    fn failing_messages_are_isolated_and_the_rest_applied_in_order() {
        for is_identified in [true, false] {
            for failing in 0_u32..1 << 12 {
                let failing: Vec<usize> = (0..12).filter(|n| failing >> n & 1 == 1).collect();
                let (applied, failed, _) = search(12, &failing, is_identified);
                let good: Vec<usize> = (0..12).filter(|n| !failing.contains(n)).collect();
                assert_eq!((applied, failed), (good, failing));
            }
        }
    }

    #[test]
    fn the_number_of_executions_is_bounded() {
        assert_eq!(search(1000, &[], true).2, 1000);
        assert_eq!(search(1000, &[], false).2, 1000);
        // The 500 messages before the failing one run twice, and so does the failing one.
        assert_eq!(search(1000, &[500], true).2, 1000 + 500 + 1);
        assert!(search(1000, &[500], false).2 <= 3 * 1000);
        let every_other: Vec<usize> = (0..1000).step_by(2).collect();
        assert!(search(1000, &every_other, true).2 <= 2 * 1000);
    }

    #[test]
    fn many_failures_cost_in_proportion_to_the_batch() {
        for count in [200, 2000] {
            for (first, step) in [(0, 1), (0, 2), (3, 7), (0, 33), (count / 2, 1)] {
                let failing: Vec<usize> = (first..count).step_by(step).collect();
                let tried = search(count, &failing, false).2;
                assert!(tried <= 20 * count, "{tried} for {count}, {first}, {step}");
            }
        }
    }

    #[test]
    fn ranges_narrow_after_the_eighth_failure_and_then_double() {
        let mut search = FailureSearch::new(100);
        for failed in 0..8 {
            assert_eq!(search.next(), Some(failed..100));
            while search.record_failure(None).is_none() {}
        }
        for range in [8..9, 9..11, 11..15, 15..23] {
            assert_eq!(search.next(), Some(range));
            search.record_success();
        }
    }

    #[test]
    fn the_search_ends_despite_intermittent_failures() {
        let mut search = FailureSearch::new(10);
        assert_eq!(search.record_failure(Some(7)), None);
        assert_eq!(search.next(), Some(0..7));
        assert_eq!(search.record_failure(Some(3)), None);
        assert_eq!(search.next(), Some(0..3));
        search.record_success();
        assert_eq!(search.next(), Some(3..10));
        search.record_success();
        assert_eq!(search.next(), None);
        // Bisection narrows the failure to the first two messages, but both then succeed.
        let mut search = FailureSearch::new(4);
        assert_eq!(search.record_failure(None), None);
        assert_eq!(search.record_failure(None), None);
        search.record_success();
        search.record_success();
        assert_eq!(search.next(), Some(2..4));
    }
}
