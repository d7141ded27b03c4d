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
fn lease(state: RecordState, lease_until: Option<i64>) -> AttemptState {
    AttemptState {
        state,
        number: 1,
        token: Some(TOKEN),
        lease_until,
    }
}

fn live() -> AttemptState {
    lease(RecordState::Pending, Some(101))
}

fn expired() -> AttemptState {
    lease(RecordState::Pending, Some(100))
}

fn unknown() -> AttemptState {
    lease(RecordState::Unknown, Some(100))
}

fn ends() -> [AttemptState; 2] {
    [RecordState::Completed, RecordState::Refused].map(|state| lease(state, None))
}

#[test]
fn an_attempt_is_taken_over_only_after_its_lease() {
    let begin = |lease: AttemptState, is_repeatable| {
        lease.begin(OTHER, 200, is_repeatable, &History::default(), 100)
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
        released.map(|it| begin(it, true)),
        Ok(BeginDecision::TakenOver(next))
    );
}

#[test]
fn only_the_current_token_may_act() {
    for lease in [live(), expired(), unknown(), ends()[0]] {
        let stale = Err(Error::StaleToken);
        assert_eq!(lease.finish(OTHER, RecordState::Completed), stale);
        let stale = Err(Error::StaleToken);
        assert_eq!(lease.checkpoint(OTHER, 200), stale);
        assert_eq!(lease.mark_unknown(OTHER, 100), stale);
        assert_eq!(lease.release(OTHER), stale);
        assert_eq!(lease.renew(OTHER, 200), None);
    }
    for lease in [live(), expired(), unknown()] {
        for state in [RecordState::Completed, RecordState::Refused] {
            let step = lease.finish(TOKEN, state);
            assert!(matches!(step, Ok(Transition::Becomes(next, _)) if next.state == state));
        }
    }
    for lease in [live(), expired()] {
        let again = BeginDecision::AlreadyHeld(AttemptState {
            lease_until: Some(200),
            ..lease
        });
        assert_eq!(
            lease.begin(TOKEN, 200, false, &History::default(), 100),
            again
        );
    }
}

#[test]
fn the_worker_can_renew_checkpoint_and_finish() {
    let renewed = lease(RecordState::Pending, Some(200));
    assert_eq!(live().renew(TOKEN, 200), Some(renewed));
    assert_eq!(live().checkpoint(TOKEN, 200), Ok(renewed));
    assert_eq!(unknown().checkpoint(TOKEN, 200), Ok(unknown()));
    assert_eq!(live().mark_unknown(TOKEN, 100), Ok(unknown()));
    assert_eq!(unknown().release(TOKEN), Err(Error::UnknownOutcome));
    for (state, event) in [
        (RecordState::Completed, AttemptEvent::Completed),
        (RecordState::Refused, AttemptEvent::Refused),
    ] {
        let ended = Transition::Becomes(lease(state, None), event);
        assert_eq!(live().finish(TOKEN, state), Ok(ended));
    }
}

#[test]
fn an_ended_attempt_does_not_change() {
    for lease in ends() {
        assert_eq!(
            lease.finish(TOKEN, RecordState::Completed),
            Ok(Transition::AlreadyFinished)
        );
        let reconciled = lease.reconcile(
            ReconcileVerdict::Retry,
            None,
            false,
            &History::default(),
            100,
        );
        assert_eq!(reconciled, Ok(Transition::AlreadyFinished));
        assert!(lease.checkpoint(TOKEN, 200).is_err());
        assert!(lease.mark_unknown(TOKEN, 100).is_err());
        assert!(lease.release(TOKEN).is_err());
        assert_eq!(lease.renew(TOKEN, 200), None);
    }
}

#[test]
fn an_attempt_is_reconciled_only_after_its_lease() {
    let reconcile = |lease: AttemptState, expected| {
        let step = lease.reconcile(
            ReconcileVerdict::Retry,
            expected,
            false,
            &History::default(),
            100,
        );
        matches!(step, Ok(Transition::Becomes(next, _)) if next.token.is_none())
    };
    assert!(reconcile(unknown(), None));
    assert!(reconcile(unknown(), Some(TOKEN)));
    assert!(reconcile(expired(), None));
    assert!(!reconcile(live(), None));
    let too_early = live().reconcile(
        ReconcileVerdict::Retry,
        None,
        false,
        &History::default(),
        100,
    );
    assert!(too_early.is_err());
    assert!(!reconcile(unknown(), Some(OTHER)));
    let twice = unknown()
        .reconcile(
            ReconcileVerdict::Retry,
            None,
            false,
            &History::default(),
            100,
        )
        .and_then(|step| match step {
            Transition::Becomes(next, _) => next.reconcile(
                ReconcileVerdict::Completed,
                None,
                false,
                &history(&[Begun, ReconciledRetry]),
                100,
            ),
            Transition::AlreadyFinished => Ok(step),
        });
    assert!(twice.is_err(), "two operators cannot both win");
}

#[test]
fn a_malformed_attempt_becomes_unknown() {
    let no_lease = lease(RecordState::Pending, None);
    let no_token = AttemptState {
        token: None,
        ..expired()
    };
    let infinite = lease(RecordState::Pending, Some(i64::MAX));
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
fn a_released_attempt_depends_on_its_earlier_workers() {
    for (events, number, is_unsettled, may_abandon) in [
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
        let (history, released) = (
            history(events),
            AttemptState {
                number,
                ..live().released()
            },
        );
        let begun = released.begin(OTHER, 200, false, &history, 100);
        assert_eq!(
            matches!(begun, BeginDecision::TakenOver(_)),
            !is_unsettled,
            "{events:?}"
        );
        let retried = released.reconcile(
            ReconcileVerdict::Retry,
            history.last_worker(),
            false,
            &history,
            100,
        );
        assert_eq!(retried.is_ok(), is_unsettled, "{events:?}");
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
fn a_released_attempt_without_a_provider_call_can_be_settled_but_not_retried() {
    let (released, history) = (live().released(), history(&[Begun, Released]));
    let reconcile = |verdict| released.reconcile(verdict, None, false, &history, 100);
    assert!(reconcile(ReconcileVerdict::Completed).is_ok());
    assert!(reconcile(ReconcileVerdict::Retry).is_err());
}

#[test]
fn the_verdict_retry_is_replaced_only_by_an_outcome_that_names_it() {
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
fn the_verdict_abandoned_needs_a_settled_release_without_a_checkpoint() {
    let accepts = |state: AttemptState, has_checkpoint, last| {
        let (verdict, history) = (ReconcileVerdict::Abandoned, history(&[Begun, last]));
        (state.reconcile(verdict, None, has_checkpoint, &history, 100)).is_ok()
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
    let (mut replaced, mut ended) = (0, 0);
    for seed in 1..=300 {
        let mut random = Random(0x9E37_79B9_7F4A_7C15_u64.wrapping_mul(seed));
        let is_repeatable = random.below(2) == 0;
        let mut now = 100;
        // All tokens issued so far. Only the last can be the current one.
        let mut issued: Vec<FencingToken> = vec![[1; 16]];
        let mut lease = AttemptState::first([1; 16], now + 10);
        for step in 0..200 {
            now += random.below(8) as i64;
            let shown = issued[random.below(issued.len() as u64) as usize];
            let until = now + 1 + random.below(20) as i64;
            let fresh = [issued.len() as u8 + 1; 16];
            let action = random.below(9);
            let next = match action {
                0 | 1 => match lease.begin(fresh, until, is_repeatable, &History::default(), now) {
                    BeginDecision::TakenOver(next) => {
                        issued.push(fresh);
                        Some(next)
                    }
                    BeginDecision::Expired(next) | BeginDecision::AlreadyHeld(next) => Some(next),
                    BeginDecision::InProgress | BeginDecision::Unknown => None,
                },
                2 => lease.renew(shown, until),
                3 => lease.checkpoint(shown, until).ok(),
                4 => match lease.finish(shown, RecordState::Refused) {
                    Ok(Transition::Becomes(next, _)) if random.below(8) == 0 => Some(next),
                    _ => None,
                },
                5 => lease.mark_unknown(shown, now).ok(),
                6 => lease.release(shown).ok(),
                _ => match lease.reconcile(
                    ReconcileVerdict::Retry,
                    None,
                    false,
                    &History::default(),
                    now,
                ) {
                    Ok(Transition::Becomes(next, _)) => Some(next),
                    _ => None,
                },
            };
            let Some(next) = next else { continue };
            let of = format!("seed {seed}, step {step}: {lease:?} became {next:?}");
            let stays = next.state == lease.state;
            assert!(stays || lease.state.may_become(next.state), "{of}");
            assert!(!lease.state.is_final(), "{of}");
            let is_live = matches!(Lease::at(lease.lease_until, now), Lease::Valid(_));
            if (2..=6).contains(&action) {
                assert_eq!(lease.token, Some(shown), "by the current token: {of}");
            } else if lease.state == RecordState::Pending {
                assert!(
                    !is_live,
                    "no worker is replaced before its lease expires: {of}"
                );
            }
            if next.token != lease.token {
                let is_new = next.token.is_none() || next.token == issued.last().copied();
                assert!(is_new, "no token is issued twice: {of}");
                assert!(next.token.is_none() || next.number > lease.number, "{of}");
            }
            lease = next;
            if issued.len() > 200 {
                break;
            }
        }
        replaced += issued.len() - 1;
        ended += usize::from(lease.state.is_final());
    }
    assert!(
        replaced > 300 && ended > 30,
        "{replaced} workers were replaced, {ended} finished it"
    );
}
