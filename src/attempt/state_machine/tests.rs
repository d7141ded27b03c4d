//! Unit tests of the attempt state machine, including a randomized test of call sequences.

use super::*;
use crate::error::Error;
use crate::record::AttemptEvent::{Begun, ReconciledRetry, Released, Retried, TakenOver};
use crate::record::{AttemptEvent, FencingToken, HistoryEntry, Lease, RecordState};

const TOKEN: FencingToken = [1; 16];

const OTHER: FencingToken = [2; 16];

/// The ID of the history entry of a verdict `retry`.
const VERDICT: FencingToken = [9; 16];

/// Builds an attempt that is held by the token `TOKEN`. In these tests the current time is 100.
fn attempt_in(state: RecordState, lease_until: Option<i64>) -> AttemptState {
    AttemptState {
        state,
        number: 1,
        token: Some(TOKEN),
        lease_until,
    }
}

fn live() -> AttemptState {
    attempt_in(RecordState::Pending, Some(101))
}

fn expired() -> AttemptState {
    attempt_in(RecordState::Pending, Some(100))
}

fn unknown() -> AttemptState {
    attempt_in(RecordState::Unknown, Some(100))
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

#[test]
fn an_attempt_is_taken_over_only_after_its_lease() {
    let begin = |attempt: AttemptState, is_repeatable| {
        attempt.begin(OTHER, 200, is_repeatable, &History::default(), 100)
    };
    assert_eq!(begin(live(), true), BeginDecision::InProgress);
    let next = AttemptState {
        number: 2,
        ..AttemptState::first(OTHER, 200)
    };
    assert_eq!(begin(expired(), true), BeginDecision::TakenOver(next));
    assert_eq!(begin(expired(), false), BeginDecision::Expired(unknown()));
    assert_eq!(begin(unknown(), true), BeginDecision::Unknown);
    let released = live().release(TOKEN);
    assert_eq!(
        released.map(|attempt| begin(attempt, true)),
        Ok(BeginDecision::TakenOver(next))
    );
}

#[test]
fn only_the_current_token_may_act() {
    for attempt in [live(), expired(), unknown(), finished_attempts()[0]] {
        let stale = Err(Error::StaleToken);
        assert_eq!(attempt.finish(OTHER, RecordState::Completed), stale);
        let stale = Err(Error::StaleToken);
        assert_eq!(attempt.checkpoint(OTHER, 200), stale);
        assert_eq!(attempt.mark_unknown(OTHER, 100), stale);
        assert_eq!(attempt.release(OTHER), stale);
        assert_eq!(attempt.renew(OTHER, 200), None);
    }
    for attempt in [live(), expired(), unknown()] {
        for state in [RecordState::Completed, RecordState::Refused] {
            let transition = attempt.finish(TOKEN, state);
            assert!(matches!(transition, Ok(Transition::Becomes(next, _)) if next.state == state));
        }
    }
    for attempt in [live(), expired()] {
        let already_held = BeginDecision::AlreadyHeld(AttemptState {
            lease_until: Some(200),
            ..attempt
        });
        assert_eq!(
            attempt.begin(TOKEN, 200, false, &History::default(), 100),
            already_held
        );
    }
}

#[test]
fn the_worker_can_renew_checkpoint_and_finish() {
    let renewed = attempt_in(RecordState::Pending, Some(200));
    assert_eq!(live().renew(TOKEN, 200), Some(renewed));
    assert_eq!(live().checkpoint(TOKEN, 200), Ok(renewed));
    assert_eq!(unknown().checkpoint(TOKEN, 200), Ok(unknown()));
    assert_eq!(live().mark_unknown(TOKEN, 100), Ok(unknown()));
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
        assert_eq!(
            attempt.finish(TOKEN, RecordState::Completed),
            Ok(Transition::AlreadyFinished)
        );
        let reconciled = reconcile_retry(attempt, None, 100);
        assert_eq!(reconciled, Ok(Transition::AlreadyFinished));
        assert!(attempt.checkpoint(TOKEN, 200).is_err());
        assert!(attempt.mark_unknown(TOKEN, 100).is_err());
        assert!(attempt.release(TOKEN).is_err());
        assert_eq!(attempt.renew(TOKEN, 200), None);
    }
}

#[test]
fn an_attempt_is_reconciled_only_after_its_lease() {
    let is_accepted = |attempt: AttemptState, expected| {
        let transition = reconcile_retry(attempt, expected, 100);
        matches!(transition, Ok(Transition::Becomes(next, _)) if next.token.is_none())
    };
    assert!(is_accepted(unknown(), None));
    assert!(is_accepted(unknown(), Some(TOKEN)));
    assert!(is_accepted(expired(), None));
    assert!(reconcile_retry(live(), None, 100).is_err());
    assert!(!is_accepted(unknown(), Some(OTHER)));
    let Ok(Transition::Becomes(retried, _)) = reconcile_retry(unknown(), None, 100) else {
        panic!("the first verdict must be accepted");
    };
    let history = history(&[Begun, ReconciledRetry]);
    let second = retried.reconcile(ReconcileVerdict::Completed, None, false, &history, 100);
    assert!(second.is_err(), "two operators cannot both win");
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
        let begun = broken.begin(OTHER, 200, true, &History::default(), 100);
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
        let begun = released.begin(OTHER, 200, false, &history, 100);
        assert_eq!(
            matches!(begun, BeginDecision::TakenOver(_)),
            !may_have_acted,
            "{events:?}"
        );
        let retried = released.reconcile(
            ReconcileVerdict::Retry,
            history.last_worker(),
            false,
            &history,
            100,
        );
        assert_eq!(retried.is_ok(), may_have_acted, "{events:?}");
        assert_eq!(
            released.abandon(false, &history).is_some(),
            may_abandon,
            "{events:?}"
        );
        assert_eq!(released.abandon(true, &history), None);
        assert_eq!(live().abandon(false, &history), None);
    }
}

#[test]
fn a_released_attempt_without_a_provider_call_accepts_the_verdict_completed_but_not_retry() {
    let (released, history) = (live().released(), history(&[Begun, Released]));
    let reconcile = |verdict| released.reconcile(verdict, None, false, &history, 100);
    assert!(reconcile(ReconcileVerdict::Completed).is_ok());
    assert!(reconcile(ReconcileVerdict::Retry).is_err());
}

#[test]
fn only_a_final_verdict_that_passes_its_entry_id_replaces_the_verdict_retry() {
    let (released, history) = (live().released(), history(&[Begun, ReconciledRetry]));
    let accepts = |verdict, expected| {
        released
            .reconcile(verdict, expected, false, &history, 100)
            .is_ok()
    };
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
        let transition = state.reconcile(verdict, None, has_checkpoint, &history, 100);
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
            let is_same_state = next.state == attempt.state;
            assert!(
                is_same_state || attempt.state.may_become(next.state),
                "{case}"
            );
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
                assert!(
                    next.token.is_none() || next.number > attempt.number,
                    "{case}"
                );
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
