//! Derives facts about an attempt's earlier owners from its history entries. Does not call the server.

use crate::record::{AttemptEvent, FencingToken, HistoryEntry};

/// The history entries of one key, oldest first.
#[derive(Default)]
pub(super) struct History<'a>(pub Vec<HistoryEntry<'a>>);

impl<'a> History<'a> {
    fn events(&self, event: AttemptEvent) -> impl DoubleEndedIterator<Item = &HistoryEntry<'a>> {
        self.0.iter().filter(move |entry| entry.event == event)
    }

    fn owners(&self) -> impl DoubleEndedIterator<Item = &HistoryEntry<'a>> {
        let acquires = [AttemptEvent::Begun, AttemptEvent::TakenOver];
        self.0
            .iter()
            .filter(move |entry| acquires.contains(&entry.event))
    }

    /// Returns the highest attempt number, at most `number`, that `reconcile_attempt` settled with the verdict `retry`.
    pub fn last_reconciled(&self, number: i32) -> Option<i32> {
        let numbers = self
            .events(AttemptEvent::ReconciledRetry)
            .map(|entry| entry.number);
        numbers.filter(|&reconciled| reconciled <= number).max()
    }

    /// Whether every owner of the attempts numbered `after + 1` to `number` called `release_attempt`. Returns false if
    /// their entries were deleted. Entries are selected by attempt number instead of time, because the clock may have
    /// been set back.
    pub fn all_released(&self, after: i32, number: i32) -> bool {
        let is_later = |entry: &&HistoryEntry<'_>| entry.number > after;
        let expected = usize::try_from(number.saturating_sub(after)).unwrap_or(0);
        // If the record was restored from a backup, the history can show more owners than the attempt number implies.
        let owners = self.owners().filter(is_later).count().max(expected);
        self.events(AttemptEvent::Released).filter(is_later).count() >= owners
    }

    /// Whether an owner since the last reconciliation may have called the provider. `number` is the current attempt.
    /// The monitoring views apply the same rule in SQL.
    pub fn is_unsettled(&self, number: i32) -> bool {
        !self.all_released(self.last_reconciled(number).unwrap_or(0), number)
    }

    pub fn last_owner(&self) -> Option<FencingToken> {
        self.owners().next_back()?.token
    }

    pub fn last_event_at(&self) -> Option<i64> {
        Some(self.0.last()?.happened_at)
    }

    pub fn provider_key_replaced_at(&self) -> Option<i64> {
        Some(
            self.events(AttemptEvent::ProviderKeyReplaced)
                .next_back()?
                .happened_at,
        )
    }
}
