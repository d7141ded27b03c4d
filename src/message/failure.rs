//! Classifies the errors that a batch's effect raises, and finds the message that caused an error. A set-based effect
//! takes many messages in one call, so unlike that of a per-message effect, its error does not identify the message.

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
pub fn is_internal_error(sqlstate: &[u8]) -> bool {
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
    /// The range to run next, which is empty when the search has ended.
    range: Range<usize>,
    /// The end (exclusive) of a failed range that is being bisected because the failing message is not yet known.
    bisection_end: Option<usize>,
    failures: usize,
    /// The index after the latest failed message.
    resumed_at: usize,
    /// The length of the longest range to run. Narrowing sets it to the distance between the last two failed messages,
    /// and each success doubles it, so that finding a failure costs in proportion to the messages around it.
    max_length: usize,
}

impl FailureSearch {
    pub fn new(count: usize) -> Self {
        FailureSearch {
            count,
            range: 0..count,
            bisection_end: None,
            failures: 0,
            resumed_at: 0,
            max_length: count,
        }
    }

    pub fn next_range(&self) -> Option<Range<usize>> {
        (!self.range.is_empty()).then(|| self.range.clone())
    }

    /// Records that the current range was applied, and advances past it.
    pub fn record_success(&mut self) {
        self.max_length = self.count.min(2 * self.max_length);
        self.continue_from(self.range.end);
    }

    /// Records that the current range was rolled back. `index` is the index, among all messages of the search, of the
    /// message that raised the error, if known. Returns the failing message's index once it is isolated, and the search
    /// then skips that message. Returns `None` if a smaller range must be run first.
    pub fn record_failure(&mut self, index: Option<usize>) -> Option<usize> {
        let Range { start, end } = self.range;
        if end - start == 1 || index == Some(start) {
            self.bisection_end = None;
            self.failures += 1;
            // After many failures, limit the ranges to the distance between the last two. A per-message effect, whose
            // `index` is known, needs no limit, because it stops at the failing message.
            if index.is_none() && self.failures >= FAILURES_BEFORE_NARROWING {
                self.max_length = start + 1 - self.resumed_at;
            }
            self.resumed_at = start + 1;
            self.continue_from(self.resumed_at);
            return Some(start);
        }
        match index {
            Some(index) => self.range = start..index, // Rerun the rolled-back messages before it.
            None => {
                self.bisection_end = Some(end);
                self.continue_from(start);
            }
        }
        None
    }

    /// Chooses the next range from `start`: the first half of what remains to bisect, or else up to `max_length`
    /// messages.
    fn continue_from(&mut self, start: usize) {
        self.bisection_end = self.bisection_end.filter(|&end| end > start);
        self.range = match self.bisection_end {
            Some(end) => start..start + (end - start).div_ceil(2),
            None => start..self.count.min(start + self.max_length),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_errors_are_recognized_by_sqlstate() {
        for sqlstate in [
            "40001", "40P01", "55P03", "57014", "57P01", "53100", "25006", "58030", "72000",
            "F0000", "F0001", "XX001", "XX002",
        ] {
            assert!(is_server_error(sqlstate), "{sqlstate}");
        }
        for sqlstate in [
            "P0001", "22P02", "23505", "55000", "2D000", "54001", "XX000",
        ] {
            assert!(!is_server_error(sqlstate), "{sqlstate}");
            assert_eq!(is_internal_error(sqlstate.as_bytes()), sqlstate == "XX000");
        }
    }

    /// Runs a search over `count` messages, of which those in `failing` raise errors. `is_identified` is whether an
    /// error identifies its message. Returns the applied messages in order, the failed messages, and the total number
    /// of message executions.
    fn simulate(
        count: usize,
        failing: &[usize],
        is_identified: bool,
    ) -> (Vec<usize>, Vec<usize>, usize) {
        let (mut applied, mut failed, mut executions) = (vec![], vec![], 0);
        let mut search = FailureSearch::new(count);
        while let Some(range) = search.next_range() {
            let first = range.clone().find(|n| failing.contains(n));
            executions += match first {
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
        (applied, failed, executions)
    }

    fn count_executions(count: usize, failing: &[usize], is_identified: bool) -> usize {
        let (_, _, executions) = simulate(count, failing, is_identified);
        executions
    }

    #[test]
    fn failing_messages_are_isolated_and_the_rest_applied_in_order() {
        for is_identified in [true, false] {
            // Try every subset of 12 messages as the failing ones: bit `n` says whether message `n` fails.
            for bits in 0_u32..1 << 12 {
                let failing: Vec<usize> = (0..12).filter(|n| bits >> n & 1 == 1).collect();
                let (applied, failed, _) = simulate(12, &failing, is_identified);
                let good: Vec<usize> = (0..12).filter(|n| !failing.contains(n)).collect();
                assert_eq!((applied, failed), (good, failing));
            }
        }
    }

    #[test]
    fn the_number_of_executions_is_bounded() {
        assert_eq!(count_executions(1000, &[], true), 1000);
        assert_eq!(count_executions(1000, &[], false), 1000);
        // The 500 messages before the failing one run twice, and so does the failing one.
        assert_eq!(count_executions(1000, &[500], true), 1000 + 500 + 1);
        assert!(count_executions(1000, &[500], false) <= 3 * 1000);
        let every_other: Vec<usize> = (0..1000).step_by(2).collect();
        assert!(count_executions(1000, &every_other, true) <= 2 * 1000);
    }

    #[test]
    fn many_failures_cost_in_proportion_to_the_batch() {
        for count in [200, 2000] {
            for (first, step) in [(0, 1), (0, 2), (3, 7), (0, 33), (count / 2, 1)] {
                let failing: Vec<usize> = (first..count).step_by(step).collect();
                let executions = count_executions(count, &failing, false);
                assert!(
                    executions <= 20 * count,
                    "{executions} for {count}, {first}, {step}"
                );
            }
        }
    }

    #[test]
    fn ranges_narrow_after_the_eighth_failure_and_then_double() {
        let mut search = FailureSearch::new(100);
        for failed in 0..8 {
            assert_eq!(search.next_range(), Some(failed..100));
            while search.record_failure(None).is_none() {} // Bisect down to the first message.
        }
        for range in [8..9, 9..11, 11..15, 15..23] {
            assert_eq!(search.next_range(), Some(range));
            search.record_success();
        }
    }

    #[test]
    fn the_search_ends_despite_intermittent_failures() {
        let mut search = FailureSearch::new(10);
        assert_eq!(search.record_failure(Some(7)), None);
        assert_eq!(search.next_range(), Some(0..7));
        assert_eq!(search.record_failure(Some(3)), None);
        assert_eq!(search.next_range(), Some(0..3));
        search.record_success();
        assert_eq!(search.next_range(), Some(3..10));
        search.record_success();
        assert_eq!(search.next_range(), None);
        // Bisection narrows the failure to the first two messages, but both then succeed.
        let mut search = FailureSearch::new(4);
        assert_eq!(search.record_failure(None), None);
        assert_eq!(search.record_failure(None), None);
        search.record_success();
        search.record_success();
        assert_eq!(search.next_range(), Some(2..4));
    }
}
