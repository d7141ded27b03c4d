//! Derives facts about an attempt's earlier runs from its history entries. A run is one worker's turn, and runs are
//! numbered from 1. The verdict `retry` is an operator's permission, given with `reconcile_attempt`, for another run.

use crate::record::{AttemptEvent, FencingToken, HistoryEntry};

/// The history entries of one key, oldest first.
#[derive(Default)]
pub(super) struct History<'a>(pub Vec<HistoryEntry<'a>>);

impl<'a> History<'a> {
    fn entries_for(
        &self,
        event: AttemptEvent,
    ) -> impl DoubleEndedIterator<Item = &HistoryEntry<'a>> {
        self.0.iter().filter(move |entry| entry.event == event)
    }

    /// The entries that record a worker acquiring the attempt, one per run.
    fn acquisitions(&self) -> impl DoubleEndedIterator<Item = &HistoryEntry<'a>> {
        let events = [AttemptEvent::Begun, AttemptEvent::TakenOver];
        self.0
            .iter()
            .filter(move |entry| events.contains(&entry.event))
    }

    /// Returns the number of the latest run, up to run `number`, that has the verdict `retry`, or `None` if none has.
    pub fn last_retry_verdict(&self, number: i32) -> Option<i32> {
        let numbers = self
            .entries_for(AttemptEvent::ReconciledRetry)
            .map(|entry| entry.number);
        numbers.filter(|&reconciled| reconciled <= number).max()
    }

    /// Whether an operator who passes the entry `id` has seen the latest state of run `number`. Any entry of that run
    /// proves this, unless the run has the verdict `retry`. Then only the verdict's own entry does.
    pub fn is_current_entry(&self, id: [u8; 16], number: i32) -> bool {
        let has_verdict = self.last_retry_verdict(number) == Some(number);
        self.0.iter().any(|entry| {
            (entry.id, entry.number) == (Some(id), number)
                && (!has_verdict || entry.event == AttemptEvent::ReconciledRetry)
        })
    }

    /// Whether every run from `after + 1` to `number` ended with `release_attempt`, which declares that the provider
    /// was not called. Returns false if their history entries were deleted. Entries are selected by run number instead
    /// of time, because the clock may have been set back.
    pub fn all_released(&self, after: i32, number: i32) -> bool {
        let is_later = |entry: &&HistoryEntry<'_>| entry.number > after;
        let expected = usize::try_from(number.saturating_sub(after)).unwrap_or(0);
        // Take the larger count: if the record was restored from a backup but the history was not, the history can list
        // more runs than the record's attempt number implies.
        let runs = self.acquisitions().filter(is_later).count().max(expected);
        let releases = self.entries_for(AttemptEvent::Released).filter(is_later);
        releases.count() >= runs
    }

    /// Whether any run up to `number`, the current one, may have called the provider. The verdict `retry` settles its
    /// own run and all earlier ones, so only later runs count; without it, all runs count (those after 0). The view
    /// `idempotency_unfinished_attempt` applies the same rule in SQL.
    pub fn may_have_acted(&self, number: i32) -> bool {
        !self.all_released(self.last_retry_verdict(number).unwrap_or(0), number)
    }

    /// Like [`Self::may_have_acted`], but ignores the current run, which has this `number` and `token`.
    pub fn earlier_run_may_have_acted(mut self, number: i32, token: FencingToken) -> bool {
        self.0.retain(|entry| entry.token != Some(token));
        self.may_have_acted(number.saturating_sub(1))
    }

    /// The fencing token of the latest worker to acquire the attempt.
    pub fn last_worker(&self) -> Option<FencingToken> {
        self.acquisitions().next_back()?.token
    }

    pub fn last_event_at(&self) -> Option<i64> {
        Some(self.0.last()?.happened_at)
    }

    pub fn provider_key_replaced_at(&self) -> Option<i64> {
        let mut replacements = self.entries_for(AttemptEvent::ProviderKeyReplaced);
        Some(replacements.next_back()?.happened_at)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use AttemptEvent::{Begun, ProviderKeyReplaced, ReconciledRetry, Released, TakenOver};

    /// Gives the nth event the token `[n; 16]` and the time `10 * n`, counting from 1.
    fn history(events: &[AttemptEvent]) -> History<'static> {
        let entries = events.iter().zip(1u8..).map(|(&event, n)| HistoryEntry {
            id: None,
            event,
            number: 1,
            token: Some([n; 16]),
            note: None,
            happened_at: 10 * i64::from(n),
        });
        History(entries.collect())
    }

    #[test]
    fn the_last_worker_is_the_latest_to_acquire_the_attempt() {
        assert_eq!(history(&[]).last_worker(), None);
        assert_eq!(history(&[Begun, Released]).last_worker(), Some([1; 16]));
        let taken_over = history(&[Begun, TakenOver, Released]);
        assert_eq!(taken_over.last_worker(), Some([2; 16]));
    }

    #[test]
    fn only_an_unreleased_run_before_the_current_one_may_have_acted() {
        assert!(!history(&[Begun]).earlier_run_may_have_acted(1, [1; 16]));
        assert!(!history(&[Begun, Released, TakenOver]).earlier_run_may_have_acted(2, [3; 16]));
        assert!(history(&[Begun, TakenOver]).earlier_run_may_have_acted(2, [2; 16]));
    }

    #[test]
    fn after_a_retry_verdict_only_its_entry_is_current() {
        let with_ids = |events| {
            let mut history = history(events);
            for entry in &mut history.0 {
                entry.id = entry.token;
            }
            history
        };
        let begun = with_ids(&[Begun]);
        assert!(begun.is_current_entry([1; 16], 1));
        assert!(!begun.is_current_entry([1; 16], 2));
        assert!(!begun.is_current_entry([2; 16], 1));
        let reconciled = with_ids(&[Begun, ReconciledRetry]);
        assert!(!reconciled.is_current_entry([1; 16], 1));
        assert!(reconciled.is_current_entry([2; 16], 1));
    }

    #[test]
    fn times_come_from_the_latest_matching_event() {
        let replaced = history(&[ProviderKeyReplaced, Begun, ProviderKeyReplaced, Begun]);
        assert_eq!(replaced.provider_key_replaced_at(), Some(30));
        assert_eq!(replaced.last_event_at(), Some(40));
        assert_eq!(history(&[Begun]).provider_key_replaced_at(), None);
        assert_eq!(history(&[]).last_event_at(), None);
    }
}
