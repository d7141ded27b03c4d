use super::search::{Verdict, check_order, shorten};
use super::*;
use crate::attempts::types;
use crate::call::{Call, Kind};
use crate::session::Rejection;

fn event(
    client: usize,
    (sent, ended): (u64, u64),
    amount: i64,
    outcome: Option<Outcome>,
    fate: Fate,
) -> Event {
    let mut call = Call::debit(1, "k".to_owned(), amount);
    call.identity.kind = Kind::Debit;
    let work = Work::Movement(call);
    Event {
        number: 0,
        client,
        work,
        sent,
        ended,
        outcome,
        fate,
    }
}

fn result(is_replayed: bool, response: &str) -> Option<Outcome> {
    let row = vec![Some(is_replayed.to_string()), Some(response.to_owned())];
    Some(Ok(vec![row]))
}

fn first() -> State {
    let Event { work, .. } = event(0, (0, 0), 1, None, Fate::Unknown);
    State::first(work.identity(), false)
}

#[test]
fn calls_that_overlap_may_have_come_in_any_order() {
    let replay = event(1, (0, 9), 5, result(true, "a"), Fate::Committed);
    let first_call = event(2, (3, 9), 5, result(false, "a"), Fate::Committed);
    let events = [replay.clone(), first_call.clone()];
    assert_eq!(check_order(&events, &first()), Verdict::Possible);
    // A replay cannot end before the first call was sent.
    let early = Event { ended: 2, ..replay };
    assert_eq!(
        check_order(&[early, first_call], &first()),
        Verdict::Impossible
    );
}

#[test]
fn a_lost_call_may_have_had_the_effect_or_not() {
    let lost = event(1, (0, u64::MAX), 5, None, Fate::Unknown);
    let replay = event(2, (3, 4), 5, result(true, "a"), Fate::Committed);
    let execution = event(2, (3, 4), 5, result(false, "a"), Fate::Committed);
    for next in [replay.clone(), execution] {
        assert_eq!(
            check_order(&[lost.clone(), next], &first()),
            Verdict::Possible
        );
    }
    assert_eq!(check_order(&[replay], &first()), Verdict::Impossible);
}

#[test]
fn what_was_rolled_back_has_left_nothing() {
    let undone = event(1, (0, 1), 5, result(false, "a"), Fate::Undone);
    let next = event(2, (2, 3), 7, result(false, "b"), Fate::Committed);
    assert_eq!(check_order(&[undone, next], &first()), Verdict::Possible);
}

#[test]
fn the_shortest_history_has_the_calls_that_contradict_each_other() {
    let events = [
        event(1, (0, 1), 5, result(false, "a"), Fate::Committed),
        event(2, (2, 3), 5, result(true, "a"), Fate::Committed),
        event(3, (4, 5), 5, result(false, "b"), Fate::Committed),
        event(4, (6, 7), 5, result(true, "a"), Fate::Committed),
    ];
    assert_eq!(check_order(&events, &first()), Verdict::Impossible);
    let clients: Vec<_> = shorten(&events, &first())
        .iter()
        .map(|event| event.client)
        .collect();
    assert_eq!(clients.len(), 2, "{clients:?}");
    assert!(clients.contains(&3), "{clients:?}");
}

#[test]
fn only_a_different_request_is_a_mismatch() {
    let rejection = |amount| {
        let outcome = Rejection {
            sqlstate: "22023".to_owned(),
            reason: "idempotency_request_mismatch".to_owned(),
            message: String::new(),
        };
        event(2, (2, 3), amount, Some(Err(outcome)), Fate::Undone)
    };
    let performed = event(1, (0, 1), 5, result(false, "a"), Fate::Committed);
    assert_eq!(
        check_order(&[performed.clone(), rejection(6)], &first()),
        Verdict::Possible
    );
    assert_eq!(
        check_order(&[performed, rejection(5)], &first()),
        Verdict::Impossible
    );
}

#[test]
fn a_call_is_printed_as_runnable_sql() {
    let statement = "SELECT run($1, 'SELECT f($1)', $2::jsonb)";
    let arguments = [Some("s".to_owned()), None];
    assert_eq!(
        literal(statement, &arguments),
        "SELECT run('s', 'SELECT f($1)', NULL::jsonb)"
    );
}

/// A committed call on an attempt. `point` is the recovery point that it returned, or `None` to accept any result.
fn on_attempt((sent, ended): (u64, u64), call: types::Call, point: Option<u8>) -> Event {
    let identity = Identity {
        kind: Kind::Attempt,
        owner: "again:v1".to_owned(),
        key: "1".to_owned(),
    };
    let outcome = point.map(|point| {
        let token = "00000002-0000-4000-8000-000000000001";
        let row =
            format!("north|1|in_progress|false|1|{token}|point {point}|{{\"p\": {point}}}|||p");
        let value = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Ok(vec![row.split('|').map(value).collect()])
    });
    Event {
        work: Work::Attempt(Act::of(&identity, call)),
        outcome,
        ..event(1, (sent, ended), 0, None, Fate::Committed)
    }
}

#[test]
fn a_checkpoint_may_be_repeated_after_another() {
    let (token, runs) = (types::Token::Chosen(2), types::Lease::Runs);
    let checkpoint = |at, point| on_attempt(at, types::Call::Checkpoint(token, point, runs), None);
    let verdict = |repeated| {
        let events = [
            on_attempt((0, 1), types::Call::Begin(0, Some(token), runs), None),
            checkpoint((2, 3), 1),
            checkpoint((4, 8), 0),
            repeated,
            on_attempt((10, 11), types::Call::Look, Some(1)),
        ];
        check_order(&events, &State::first(events[0].work.identity(), false))
    };
    let in_one_transaction = checkpoint((5, 8), 1);
    let lost = Event {
        ended: u64::MAX,
        fate: Fate::Unknown,
        ..in_one_transaction.clone()
    };
    assert_eq!(verdict(in_one_transaction), Verdict::Possible);
    assert_eq!(verdict(lost), Verdict::Possible);
    assert_eq!(verdict(checkpoint((2, 3), 1)), Verdict::Impossible);
}
