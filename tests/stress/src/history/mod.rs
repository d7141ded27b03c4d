//! Records every call and its result by key, and checks that some serial order of the calls explains the results.

mod model;
mod movement;
mod search;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use self::model::State;
pub use self::movement::{INSUFFICIENT, Movement};
use self::search::Verdict;
use crate::attempts::Act;
use crate::call::Identity;
use crate::session::Outcome;
use crate::work::Work;

/// Whether a call's changes were committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fate {
    Committed,
    /// The call returned a result, but was rejected or rolled back, and so changed nothing.
    Undone,
    /// The client does not know whether the call committed.
    Unknown,
}

#[derive(Clone, Debug)]
pub struct Event {
    pub number: usize,
    pub client: usize,
    pub work: Work,
    /// The earliest time at which the call could read the key (`sent`) and the latest at which it could change it
    /// (`ended`), in microseconds since the history began.
    pub sent: u64,
    pub ended: u64,
    /// `None` if the client received no result.
    pub outcome: Option<Outcome>,
    pub fate: Fate,
}

pub struct History {
    started: Instant,
    next: AtomicUsize,
    keys: Mutex<BTreeMap<Identity, Vec<Event>>>,
    /// Claims whose result was lost, and which may therefore have affected any key of their operation.
    lost_claims: Mutex<Vec<(Act, Event)>>,
    violations: Mutex<Vec<String>>,
    /// The time and name of each injected fault.
    faults: Mutex<Vec<(u64, &'static str)>>,
}

impl Default for History {
    fn default() -> Self {
        Self {
            started: Instant::now(),
            next: AtomicUsize::new(0),
            keys: Mutex::default(),
            lost_claims: Mutex::default(),
            violations: Mutex::default(),
            faults: Mutex::default(),
        }
    }
}

/// A key whose results no order of its calls can explain.
pub struct Violation {
    pub identity: Identity,
    /// A minimal set of calls that shows the violation.
    pub events: Vec<Event>,
}

impl History {
    pub fn now(&self) -> u64 {
        self.started.elapsed().as_micros() as u64
    }

    /// Creates the event for a call that is about to be sent.
    pub fn begin(&self, client: usize, work: &Work) -> Event {
        let sent = self.now();
        Event {
            number: self.next.fetch_add(1, Ordering::Relaxed),
            client,
            work: work.clone(),
            sent,
            ended: u64::MAX,
            outcome: None,
            fate: Fate::Unknown,
        }
    }

    pub fn add(&self, event: Event) {
        let Work::Attempt(act) = &event.work else {
            let identity = event.work.identity().clone();
            return lock(&self.keys).entry(identity).or_default().push(event);
        };
        if !act.is_claim() {
            return lock(&self.keys)
                .entry(act.identity.clone())
                .or_default()
                .push(event);
        }
        // A claim is recorded as one call on each key that it returned.
        match event.outcome.clone() {
            None => lock(&self.lost_claims).push((act.clone(), event)),
            Some(Err(rejection)) => self.violation(format!("claim_stale_attempts: {rejection}")),
            Some(Ok(rows)) => {
                for row in rows {
                    let act = act.at(Act::key_of(&row));
                    let identity = act.identity.clone();
                    let event = Event {
                        work: Work::Attempt(act),
                        outcome: Some(Ok(vec![row])),
                        ..event.clone()
                    };
                    lock(&self.keys).entry(identity).or_default().push(event);
                }
            }
        }
    }

    pub fn fault(&self, name: &'static str) {
        let at = self.now();
        lock(&self.faults).push((at, name));
    }

    pub fn violation(&self, text: String) {
        lock(&self.violations).push(text);
    }

    pub fn violations(&self) -> Vec<String> {
        lock(&self.violations).clone()
    }

    /// Whether a committed call on this key reported that it ran the effect.
    pub fn has_performed(&self, identity: &Identity) -> bool {
        let keys = lock(&self.keys);
        keys.get(identity)
            .is_some_and(|events| events.iter().any(Event::has_performed))
    }

    pub fn identities(&self) -> Vec<Identity> {
        lock(&self.keys).keys().cloned().collect()
    }

    /// Returns the keys whose results are impossible, and the number of keys with too many orders to check.
    pub fn check(&self, is_purged: bool) -> (Vec<Violation>, u64) {
        let (mut violations, mut undecided) = (Vec::new(), 0);
        for (identity, events) in lock(&self.keys).iter() {
            let mut events = events.clone();
            for (act, event) in lock(&self.lost_claims).iter() {
                if act.identity.owner == identity.owner {
                    let work = Work::Attempt(act.at(&identity.key));
                    events.push(Event {
                        work,
                        ..event.clone()
                    });
                }
            }
            events.sort_by_key(|event| event.sent);
            let first = State::first(identity, is_purged);
            match search::check_order(&events, &first) {
                Verdict::Possible => {}
                Verdict::Undecided => undecided += 1,
                Verdict::Impossible => violations.push(Violation {
                    identity: identity.clone(),
                    events: search::shorten(&events, &first),
                }),
            }
        }
        (violations, undecided)
    }

    /// Formats a violation as one SQL statement per call, usable in `make shell`, with the intervening faults.
    pub fn describe(&self, violation: &Violation) -> String {
        let mut lines: Vec<(u64, String)> = (violation.events.iter())
            .map(|event| (event.sent, event.to_string()))
            .collect();
        if let (Some((first, _)), Some((last, _))) = (lines.first(), lines.last()) {
            let meanwhile = *first..=*last;
            let faults = lock(&self.faults);
            let faults = faults.iter().filter(|(at, _)| meanwhile.contains(at));
            lines.extend(faults.map(|(at, name)| (*at, format!("-- fault: {name}"))));
        }
        lines.sort_by_key(|(at, _)| *at);
        let Identity { kind, owner, key } = &violation.identity;
        lines.iter().fold(
            format!("{kind:?} '{owner}', '{key}': no order of these calls explains their answers"),
            |mut text, (at, line)| {
                let _ = write!(text, "\n    /* {:>7} ms */ {line}", at / 1000);
                text
            },
        )
    }
}

impl Event {
    /// Whether the call reported that it ran the effect, and then committed.
    pub fn has_performed(&self) -> bool {
        match &self.outcome {
            Some(Ok(rows)) if self.fate == Fate::Committed => {
                self.work.performed(rows) == Some(true)
            }
            _ => false,
        }
    }
}

impl std::fmt::Display for Event {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (sql, arguments) = self.work.sql();
        let sql = literal(&sql, &arguments);
        write!(f, "{sql}; -- client {}, {:?}: ", self.client, self.fate)?;
        match &self.outcome {
            None => f.write_str("no answer"),
            Some(Err(rejection)) => rejection.fmt(f),
            Some(Ok(rows)) => {
                let values = rows.iter().flatten();
                let values: Vec<_> = values
                    .map(|value| value.as_deref().unwrap_or("NULL"))
                    .collect();
                f.write_str(&values.join(" | "))
            }
        }
    }
}

/// Replaces the statement's parameters with their values, except inside string literals such as nested statements.
fn literal(sql: &str, arguments: &[Option<String>]) -> String {
    let sql = sql.split_whitespace().collect::<Vec<_>>().join(" ");
    let parts = sql.split('\'').enumerate().map(|(part, text)| {
        let is_quoted = part % 2 == 1;
        let mut text = text.to_owned();
        for (at, argument) in arguments.iter().enumerate().filter(|_| !is_quoted) {
            let value = argument
                .as_ref()
                .map_or("NULL".to_owned(), |value| format!("'{value}'"));
            text = text.replace(&format!("${}", at + 1), &value);
        }
        text
    });
    parts.collect::<Vec<_>>().join("'")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
