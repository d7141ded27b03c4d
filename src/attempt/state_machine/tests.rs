//! Unit tests of the attempt state machine, including a randomized test of call sequences.

use super::*;
use crate::error::Error;
use crate::record::AttemptEvent::{Begun, ReconciledRetry, Released, Retried, TakenOver};
use crate::record::{AttemptEvent, FencingToken, HistoryEntry, Lease, RecordState};

const TOKEN: FencingToken = [1; 16];
const OTHER: FencingToken = [2; 16];

/// The current time, and the end of a lease that a call requests.
const NOW: i64 = 100;
const END: i64 = 200;

/// The ID of the history entry of a verdict `retry`.
const VERDICT: FencingToken = [9; 16];

/// Builds an attempt that is held by the token `TOKEN`.
fn attempt_in(state: RecordState, lease_until: Option<i64>) -> AttemptState {
    AttemptState {
        state,
        number: 1,
        token: Some(TOKEN),
        lease_until,
    }
}

fn live() -> AttemptState {
    attempt_in(RecordState::Pending, Some(NOW + 1))
}

fn expired() -> AttemptState {
    attempt_in(RecordState::Pending, Some(NOW))
}

fn unknown() -> AttemptState {
    attempt_in(RecordState::Unknown, Some(NOW))
}

fn finished_attempts() -> [AttemptState; 2] {
    [RecordState::Completed, RecordState::Refused].map(|state| attempt_in(state, None))
}

/// Applies the verdict `retry` to an attempt that has no checkpoint and no history.
fn reconcile_retry(
    attempt: AttemptState,
    expected: Option<FencingToken>,
    now: i64,
) -> Result<Transition> {
    let history = History::default();
    attempt.reconcile(ReconcileVerdict::Retry, expected, false, &history, now)
}

/// Whether an attempt without a checkpoint accepts `verdict` from an operator who passes `expected`.
fn accepts_verdict(
    attempt: AttemptState,
    verdict: ReconcileVerdict,
    expected: Option<FencingToken>,
    history: &History<'_>,
) -> bool {
    let transition = attempt.reconcile(verdict, expected, false, history, NOW);
    transition.is_ok()
}

#[test]
fn an_attempt_is_taken_over_only_after_its_lease() {
    let begin = |attempt: AttemptState, is_repeatable| {
        attempt.begin(OTHER, END, is_repeatable, &History::default(), NOW)
    };
    assert_eq!(begin(live(), true), BeginDecision::InProgress);
    let next = AttemptState {
        number: 2,
        ..AttemptState::first(OTHER, END)
    };
    assert_eq!(begin(expired(), true), BeginDecision::TakenOver(next));
    assert_eq!(begin(expired(), false), BeginDecision::Expired(unknown()));
    assert_eq!(begin(unknown(), true), BeginDecision::Unknown);
    let after_release = live().release(TOKEN).map(|attempt| begin(attempt, true));
    assert_eq!(after_release, Ok(BeginDecision::TakenOver(next)));
}

#[test]
fn only_the_current_token_may_act() {
    for attempt in [live(), expired(), unknown(), finished_attempts()[0]] {
        let stale = Err(Error::StaleToken);
        assert_eq!(attempt.finish(OTHER, RecordState::Completed), stale);
        let stale = Err(Error::StaleToken);
        assert_eq!(attempt.checkpoint(OTHER, END), stale);
        assert_eq!(attempt.mark_unknown(OTHER, NOW), stale);
        assert_eq!(attempt.release(OTHER), stale);
        assert_eq!(attempt.renew(OTHER, END), None);
    }
    for attempt in [live(), expired(), unknown()] {
        for state in [RecordState::Completed, RecordState::Refused] {
            let transition = attempt.finish(TOKEN, state);
            assert!(matches!(transition, Ok(Transition::Becomes(next, _)) if next.state == state));
        }
    }
    for attempt in [live(), expired()] {
        let already_held = BeginDecision::AlreadyHeld(AttemptState {
            lease_until: Some(END),
            ..attempt
        });
        let begun_again = attempt.begin(TOKEN, END, false, &History::default(), NOW);
        assert_eq!(begun_again, already_held);
    }
}

#[test]
fn the_worker_can_renew_checkpoint_and_finish() {
    let renewed = attempt_in(RecordState::Pending, Some(END));
    assert_eq!(live().renew(TOKEN, END), Some(renewed));
    assert_eq!(live().checkpoint(TOKEN, END), Ok(renewed));
    assert_eq!(unknown().checkpoint(TOKEN, END), Ok(unknown()));
    assert_eq!(live().mark_unknown(TOKEN, NOW), Ok(unknown()));
    assert_eq!(unknown().release(TOKEN), Err(Error::UnknownOutcome));
    for (state, event) in [
        (RecordState::Completed, AttemptEvent::Completed),
        (RecordState::Refused, AttemptEvent::Refused),
    ] {
        let ended = Transition::Becomes(attempt_in(state, None), event);
        assert_eq!(live().finish(TOKEN, state), Ok(ended));
    }
}

#[test]
fn an_ended_attempt_does_not_change() {
    for attempt in finished_attempts() {
        let finished = attempt.finish(TOKEN, RecordState::Completed);
        assert_eq!(finished, Ok(Transition::AlreadyFinished));
        let reconciled = reconcile_retry(attempt, None, NOW);
        assert_eq!(reconciled, Ok(Transition::AlreadyFinished));
        assert!(attempt.checkpoint(TOKEN, END).is_err());
        assert!(attempt.mark_unknown(TOKEN, NOW).is_err());
        assert!(attempt.release(TOKEN).is_err());
        assert_eq!(attempt.renew(TOKEN, END), None);
    }
}

#[test]
fn an_attempt_is_reconciled_only_after_its_lease() {
    let is_accepted = |attempt: AttemptState, expected| {
        let transition = reconcile_retry(attempt, expected, NOW);
        matches!(transition, Ok(Transition::Becomes(next, _)) if next.token.is_none())
    };
    assert!(is_accepted(unknown(), None));
    assert!(is_accepted(unknown(), Some(TOKEN)));
    assert!(is_accepted(expired(), None));
    assert!(reconcile_retry(live(), None, NOW).is_err());
    assert!(!is_accepted(unknown(), Some(OTHER)));
    let Ok(Transition::Becomes(retried, _)) = reconcile_retry(unknown(), None, NOW) else {
        panic!("the first verdict must be accepted");
    };
    let history = history(&[Begun, ReconciledRetry]);
    let accepts_second = accepts_verdict(retried, ReconcileVerdict::Completed, None, &history);
    assert!(!accepts_second, "two operators cannot both win");
}

#[test]
fn a_malformed_attempt_becomes_unknown() {
    let no_lease = attempt_in(RecordState::Pending, None);
    let no_token = AttemptState {
        token: None,
        ..expired()
    };
    let infinite = attempt_in(RecordState::Pending, Some(i64::MAX));
    for broken in [no_lease, no_token, infinite] {
        let begun = broken.begin(OTHER, END, true, &History::default(), NOW);
        assert!(
            matches!(begun, BeginDecision::Expired(next) if next.state == RecordState::Unknown)
        );
    }
    for token in [TOKEN, OTHER, [0; 16]] {
        assert!(no_token.finish(token, RecordState::Completed).is_err());
    }
}

/// Builds a history from `events`, in which the worker of attempt `n` has the token `[n; 16]`.
fn history(events: &[AttemptEvent]) -> History<'static> {
    let mut number = 0;
    let entry = |&event| {
        number += i32::from(event == Begun || event == TakenOver);
        HistoryEntry {
            id: (event == ReconciledRetry).then_some(VERDICT),
            event,
            number,
            token: Some([number as u8; 16]),
            note: None,
            happened_at: 90,
        }
    };
    History(events.iter().map(entry).collect())
}

#[test]
fn the_history_decides_whether_a_released_attempt_may_run_again_or_be_abandoned() {
    for (events, number, may_have_acted, may_abandon) in [
        (&[Begun, Released][..], 1, false, true),
        (&[Begun, Released, TakenOver, Released], 2, false, true),
        (&[Begun, Retried], 1, true, false),
        (&[Begun, TakenOver, Released], 2, true, false),
        (&[Begun, Retried, TakenOver, Released], 2, true, false),
        (&[Begun, ReconciledRetry], 1, false, false),
        (
            &[Begun, ReconciledRetry, TakenOver, Released],
            2,
            false,
            false,
        ),
        (
            &[Begun, ReconciledRetry, TakenOver, Retried],
            2,
            true,
            false,
        ),
        // The history was deleted, so nothing proves that the worker released the attempt.
        (&[], 1, true, false),
        // The record was restored from a backup, so it is at attempt 1 although the history shows a takeover.
        (&[Begun, Released, TakenOver], 1, true, false),
    ] {
        let history = history(events);
        let released = AttemptState {
            number,
            ..live().released()
        };
        let (is_repeatable, last_worker) = (false, history.last_worker());
        let begun = released.begin(OTHER, END, is_repeatable, &history, NOW);
        let runs_again = matches!(begun, BeginDecision::TakenOver(_));
        assert_eq!(runs_again, !may_have_acted, "{events:?}");
        // The verdict `retry` is accepted only if the attempt cannot run again without it.
        let is_retried = accepts_verdict(released, ReconcileVerdict::Retry, last_worker, &history);
        assert_eq!(is_retried, may_have_acted, "{events:?}");
        let abandon = |has_checkpoint| released.abandon(has_checkpoint, &history);
        assert_eq!(abandon(false).is_some(), may_abandon, "{events:?}");
        assert_eq!(abandon(true), None);
        assert_eq!(live().abandon(false, &history), None);
    }
}

#[test]
fn a_released_attempt_without_a_provider_call_accepts_the_verdict_completed_but_not_retry() {
    let (released, history) = (live().released(), history(&[Begun, Released]));
    let accepts = |verdict| accepts_verdict(released, verdict, None, &history);
    assert!(accepts(ReconcileVerdict::Completed));
    assert!(!accepts(ReconcileVerdict::Retry));
}

#[test]
fn only_a_final_verdict_that_passes_its_entry_id_replaces_the_verdict_retry() {
    let (released, history) = (live().released(), history(&[Begun, ReconciledRetry]));
    let accepts = |verdict, expected| accepts_verdict(released, verdict, expected, &history);
    for verdict in [ReconcileVerdict::Completed, ReconcileVerdict::Refused] {
        assert!(accepts(verdict, Some(VERDICT)));
        assert!(!accepts(verdict, None) && !accepts(verdict, Some(TOKEN)));
    }
    assert!(!accepts(ReconcileVerdict::Retry, Some(VERDICT)));
    assert!(!accepts(ReconcileVerdict::RetryWithNewKey, Some(VERDICT)));
}

#[test]
fn the_verdict_abandoned_needs_a_release_without_a_provider_call_or_checkpoint() {
    let accepts = |state: AttemptState, has_checkpoint, last_event| {
        let (verdict, history) = (ReconcileVerdict::Abandoned, history(&[Begun, last_event]));
        let transition = state.reconcile(verdict, None, has_checkpoint, &history, NOW);
        transition.is_ok()
    };
    assert!(accepts(live().released(), false, Released));
    assert!(!accepts(live().released(), true, Released));
    assert!(!accepts(live().released(), false, Retried));
    assert!(!accepts(unknown(), false, Released));
}

/// A pseudorandom number generator (xorshift), seeded so that a run can be repeated.
struct Random(u64);

impl Random {
    fn below(&mut self, limit: u64) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0 % limit
    }
}

/// Simulates workers that make random calls at random times, each with a token that was issued earlier.
#[test]
fn no_sequence_of_calls_lets_two_workers_act() {
    let (mut takeovers, mut finished) = (0, 0);
    let no_history = History::default();
    for seed in 1..=300 {
        let mut random = Random(0x9E37_79B9_7F4A_7C15_u64.wrapping_mul(seed));
        let is_repeatable = random.below(2) == 0;
        let mut now = 100;
        // All tokens issued so far. Only the last can be the current one.
        let mut issued: Vec<FencingToken> = vec![[1; 16]];
        let mut attempt = AttemptState::first([1; 16], now + 10);
        for step in 0..200 {
            now += random.below(8) as i64;
            let token = issued[random.below(issued.len() as u64) as usize];
            let until = now + 1 + random.below(20) as i64;
            let new_token = [issued.len() as u8 + 1; 16];
            let action = random.below(9);
            let next = match action {
                0 | 1 => match attempt.begin(new_token, until, is_repeatable, &no_history, now) {
                    BeginDecision::TakenOver(next) => {
                        issued.push(new_token);
                        Some(next)
                    }
                    BeginDecision::Expired(next) | BeginDecision::AlreadyHeld(next) => Some(next),
                    BeginDecision::InProgress | BeginDecision::Unknown => None,
                },
                2 => attempt.renew(token, until),
                3 => attempt.checkpoint(token, until).ok(),
                4 => match attempt.finish(token, RecordState::Refused) {
                    // Finish only rarely, because a finished attempt accepts no more calls.
                    Ok(Transition::Becomes(next, _)) if random.below(8) == 0 => Some(next),
                    _ => None,
                },
                5 => attempt.mark_unknown(token, now).ok(),
                6 => attempt.release(token).ok(),
                _ => match reconcile_retry(attempt, None, now) {
                    Ok(Transition::Becomes(next, _)) => Some(next),
                    _ => None,
                },
            };
            let Some(next) = next else { continue };
            let case = format!("seed {seed}, step {step}: {attempt:?} became {next:?}");
            let is_allowed = next.state == attempt.state || attempt.state.may_become(next.state);
            assert!(is_allowed, "{case}");
            assert!(!attempt.state.is_final(), "{case}");
            let is_live = matches!(Lease::at(attempt.lease_until, now), Lease::Valid(_));
            let is_worker_call = (2..=6).contains(&action);
            if is_worker_call {
                assert_eq!(attempt.token, Some(token), "by the current token: {case}");
            } else if attempt.state == RecordState::Pending {
                assert!(
                    !is_live,
                    "no worker is replaced before its lease expires: {case}"
                );
            }
            if next.token != attempt.token {
                let is_new = next.token.is_none() || next.token == issued.last().copied();
                assert!(is_new, "no token is issued twice: {case}");
                let has_higher_number = next.number > attempt.number;
                assert!(next.token.is_none() || has_higher_number, "{case}");
            }
            attempt = next;
            if issued.len() > 200 {
                break;
            }
        }
        takeovers += issued.len() - 1;
        finished += usize::from(attempt.state.is_final());
    }
    assert!(
        takeovers > 300 && finished > 30,
        "too little coverage: {takeovers} takeovers, {finished} finished attempts"
    );
}
