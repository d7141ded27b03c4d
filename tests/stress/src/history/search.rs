//! Checks linearizability: searches for an order of the calls on a key that explains every result. A call may take
//! effect at any time between its start and its end.

use std::collections::HashMap;

use super::model::State;
use super::{Event, Fate};

/// The maximum number of search states for one key. Beyond it, the key counts as undecided.
const MOST_STATES: usize = 200_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Possible,
    Impossible,
    Undecided,
}

pub fn check_order(events: &[Event], first: &State) -> Verdict {
    let mut open = vec![(vec![false; events.len()], first.clone())];
    let mut seen: HashMap<Vec<bool>, Vec<State>> = HashMap::new();
    let mut states = 0;
    while let Some((mut done, state)) = open.pop() {
        let branches = advance(events, &mut done, &state);
        if events
            .iter()
            .zip(&done)
            .all(|(event, done)| *done || event.fate == Fate::Unknown)
        {
            return Verdict::Possible;
        }
        let known = seen.entry(done.clone()).or_default();
        if known.contains(&state) {
            continue;
        }
        known.push(state);
        states += 1;
        if states > MOST_STATES {
            return Verdict::Undecided;
        }
        // Pushes in reverse, so that the earliest call is tried first.
        for (at, next) in branches.into_iter().rev() {
            let mut done = done.clone();
            done[at] = true;
            open.push((done, next));
        }
    }
    Verdict::Impossible
}

/// Marks as done every call whose result fits the current state and that changes nothing, now or later, since
/// postponing it cannot help. Returns the other calls that could come next, each with its resulting state.
fn advance(events: &[Event], done: &mut [bool], state: &State) -> Vec<(usize, State)> {
    loop {
        let mut branches = Vec::new();
        let mut is_further = false;
        // A call that was sent after another had ended must be ordered after it.
        let deadline = (events.iter().zip(done.iter()))
            .filter(|(event, done)| !**done && event.fate != Fate::Unknown)
            .map(|(event, _)| event.ended)
            .min()
            .unwrap_or(u64::MAX);
        for (at, event) in events.iter().enumerate() {
            if done[at] || event.sent > deadline {
                continue;
            }
            let Some(next) = state.after(event) else {
                continue;
            };
            let changes_nothing = next == *state;
            if event.fate == Fate::Undone || changes_nothing && state.is_monotonic() {
                done[at] = true;
                is_further = true;
            } else if !changes_nothing || event.fate != Fate::Unknown {
                // A call of unknown fate can be omitted, so it needs no branch if it changes nothing.
                branches.push((at, next));
            }
        }
        if !is_further {
            return branches;
        }
    }
}

/// Returns a minimal set of calls whose results are impossible, regardless of the outcomes of all other calls.
pub fn shorten(events: &[Event], first: &State) -> Vec<Event> {
    let mut events = events.to_vec();
    let mut needed = vec![true; events.len()];
    for at in (0..events.len()).rev() {
        let kept = events[at].clone();
        events[at].outcome = None;
        events[at].fate = Fate::Unknown;
        needed[at] = check_order(&events, first) != Verdict::Impossible;
        if needed[at] {
            events[at] = kept;
        }
    }
    let needed = events.into_iter().zip(needed).filter(|(_, needed)| *needed);
    needed.map(|(event, _)| event).collect()
}
