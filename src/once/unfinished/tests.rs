//! Tests of reservation tracking across savepoints. They need no server. Numbers are subtransaction IDs, and
//! `subtransaction_ended(3, Some(2))` commits subtransaction 3 into its parent 2.

use super::*;
use crate::error::Error;
use crate::identity::{Identity, OwnedIdentity};
use crate::value::tests::text;

fn request(key: &str) -> Identity<'_> {
    Identity::Request {
        scope: text("s"),
        operation: text("o:v1"),
        request_key: text(key),
    }
}

fn identity(key: &str) -> OwnedIdentity {
    request(key).to_owned()
}

/// Opens a reservation. In these tests, subtransaction 1 is the top-level transaction.
fn reserve(key: &str, subtransaction: SubTransactionId) {
    open(identity(key), ReservationKind::Reserved, subtransaction);
}

fn roll_back(subtransaction: SubTransactionId) {
    subtransaction_ended(subtransaction, None);
}

#[test]
fn only_an_unfinished_reservation_prevents_commit() {
    reserve("a", 1);
    reserve("b", 1);
    assert!(finish(&identity("a"), 1));
    assert_eq!(check(), Err(Error::unfinished(1)));
    assert!(finish(&identity("b"), 1));
    assert_eq!(check(), Ok(()));
    assert!(!finish(&identity("b"), 1), "twice");
    assert!(has_finished(&identity("b")));
}

#[test]
fn a_rollback_drops_new_reservations_and_reopens_finished_ones() {
    reserve("outer", 1);
    reserve("inner", 2);
    assert!(finish(&identity("outer"), 2));
    assert!(finish(&identity("inner"), 2));
    roll_back(2);
    assert_eq!(held_as(request("outer")), Some(ReservationKind::Reserved));
    assert_eq!(held_as(request("inner")), None);
    assert!(!has_finished(&identity("inner")));
    assert_eq!(check(), Err(Error::unfinished(1)));
    assert!(finish(&identity("outer"), 1));
    assert_eq!(check(), Ok(()));
}

#[test]
fn a_reopened_reservation_keeps_its_original_order() {
    reserve("a", 1);
    reserve("later", 1);
    assert!(finish(&identity("a"), 2));
    reserve("a", 2);
    assert!(finish(&identity("a"), 2));
    roll_back(2);
    assert_eq!(check(), Err(Error::unfinished(2)));
    let last_opened = Some(identity("later"));
    assert_eq!(current(), last_opened, "in the order of opening");
}

#[test]
fn a_committed_subtransaction_passes_reservations_to_its_parent() {
    reserve("a", 3);
    subtransaction_ended(3, Some(2));
    assert!(finish(&identity("a"), 2));
    roll_back(2);
    assert_eq!(check(), Ok(()));
    assert_eq!(held_as(request("a")), None);
}

#[test]
fn a_rollback_includes_committed_child_subtransactions() {
    reserve("before", 2);
    reserve("within", 3);
    subtransaction_ended(3, Some(2));
    reserve("after", 2);
    assert!(finish(&identity("before"), 4));
    roll_back(4);
    let reopened = held_as(request("before"));
    assert_eq!(reopened, Some(ReservationKind::Reserved));
    roll_back(2);
    assert_eq!(check(), Ok(()));
}

#[test]
fn a_running_effect_is_dropped_with_its_subtransaction() {
    open(identity("a"), ReservationKind::Running, 2);
    roll_back(3);
    assert_eq!(held_as(request("a")), Some(ReservationKind::Running));
    roll_back(2);
    assert_eq!(held_as(request("a")), None);
    open(identity("b"), ReservationKind::Running, 3);
    subtransaction_ended(3, Some(2));
    roll_back(2);
    assert_eq!(held_as(request("b")), None);
}

#[test]
fn reservations_and_running_effects_count_as_open() {
    assert!(!has_any());
    reserve("a", 1);
    assert!(has_any());
    assert!(finish(&identity("a"), 1) && !has_any());
    open(identity("b"), ReservationKind::Running, 1);
    assert!(has_any());
    close_running();
    assert!(!has_any());
}

#[test]
fn the_current_request_is_the_latest_open_reservation_or_running_effect() {
    assert_eq!(current(), None);
    reserve("a", 1);
    open(identity("b"), ReservationKind::Running, 1);
    assert_eq!(current(), Some(identity("b")));
    reserve("in b", 1);
    assert_eq!(current(), Some(identity("in b")));
    assert!(finish(&identity("in b"), 1));
    close_running();
    assert_eq!(current(), Some(identity("a")));
    assert_eq!(only_reserved(), Ok(identity("a")));
    reserve("c", 1);
    assert_eq!(only_reserved(), Err(2));
    clear();
    assert_eq!(only_reserved(), Err(0));
}

/// Each savepoint and reservation must take constant time. A quadratic implementation would need hundreds of millions
/// of steps here.
#[test]
fn many_reservations_in_many_subtransactions_take_linear_time() {
    const MANY: u32 = 20_000;
    // Nest the subtransactions, then end them from the innermost outward, alternating commit and rollback.
    for n in 1..=MANY {
        reserve(&n.to_string(), n + 1);
    }
    for n in (1..=MANY).rev() {
        subtransaction_ended(n + 1, (n % 2 == 0).then_some(n));
    }
    assert_eq!(check(), Ok(()));
    // Run the subtransactions sequentially, and commit each into the top-level transaction.
    for n in 1..=MANY {
        reserve(&n.to_string(), n + 1);
        subtransaction_ended(n + 1, Some(1));
    }
    RESERVATIONS.with_borrow(|reservations| {
        assert_eq!(reservations.log.len(), MANY as usize);
        assert_eq!(reservations.marks.len(), 1);
    });
    for n in 1..=MANY {
        assert!(finish(&identity(&n.to_string()), 1));
    }
    assert_eq!(check(), Ok(()));
    clear();
}
