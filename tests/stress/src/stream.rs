//! Subscribers that read a log in order. A position is accepted only if it exceeds all accepted positions.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::call::{Identity, Kind};
use crate::session::{Outcome, Row};

const STREAMS: usize = 40;
/// A client switches to a new set of streams after this many transactions.
const TRANSACTIONS_A_STREAM: usize = 100;
const POSITIONS: i64 = 40;

#[derive(Clone, Debug)]
pub struct Reading {
    pub identity: Identity,
    ask: Ask,
}

#[derive(Clone, Debug)]
enum Ask {
    Accept(i64),
    AcceptAll(Vec<i64>),
    Find,
}

impl Reading {
    pub fn random(rng: &mut StdRng, transaction: usize) -> Self {
        let stream = transaction / TRANSACTIONS_A_STREAM * STREAMS + rng.random_range(0..STREAMS);
        let identity = Identity {
            kind: Kind::Stream,
            owner: "reader".to_owned(),
            key: format!("log/{stream}"),
        };
        let first = rng.random_range(0..POSITIONS);
        let ask = match rng.random_range(0..10) {
            0..6 => Ask::Accept(first),
            6..9 => Ask::AcceptAll((first..first + rng.random_range(1..6)).collect()),
            _ => Ask::Find,
        };
        Self { identity, ask }
    }

    pub fn find(identity: &Identity) -> Self {
        let (identity, ask) = (identity.clone(), Ask::Find);
        Self { identity, ask }
    }

    pub fn name(&self) -> &'static str {
        match self.ask {
            Ask::Accept(_) => "AcceptPosition",
            Ask::AcceptAll(_) => "AcceptPositions",
            Ask::Find => "FindPosition",
        }
    }

    pub fn sql(&self) -> (String, Vec<Option<String>>) {
        let (text, last) = match &self.ask {
            Ask::Accept(position) => (
                "SELECT accept_position($1, $2, $3::bigint)::text",
                Some(position.to_string()),
            ),
            Ask::AcceptAll(positions) => (
                "SELECT verdict FROM accept_positions($1, $2, $3::bigint[]) ORDER BY ordinality",
                Some(format!(
                    "{{{}}}",
                    positions
                        .iter()
                        .map(i64::to_string)
                        .collect::<Vec<_>>()
                        .join(",")
                )),
            ),
            Ask::Find => ("SELECT find_position($1, $2)::text", None),
        };
        let identity = [&self.identity.owner, &self.identity.key].map(|text| Some(text.clone()));
        let arguments = identity.into_iter().chain(last.map(Some)).collect();
        (text.to_owned(), arguments)
    }

    /// Returns the highest position after the call, or `None` if `outcome` is impossible.
    pub fn after(&self, highest: Option<i64>, outcome: Option<&Outcome>) -> Option<Option<i64>> {
        let (mut next, mut rows): (_, Vec<Row>) = (highest, vec![]);
        let mut accept = |position: i64| {
            let is_new = next.is_none_or(|highest| position > highest);
            if is_new {
                next = Some(position);
            }
            is_new
        };
        match &self.ask {
            Ask::Accept(position) => rows.push(vec![Some(accept(*position).to_string())]),
            Ask::AcceptAll(positions) => rows.extend(positions.iter().map(|position| {
                let verdict = if accept(*position) {
                    "accepted"
                } else {
                    "duplicate"
                };
                vec![Some(verdict.to_owned())]
            })),
            Ask::Find => rows.push(vec![highest.map(|position| position.to_string())]),
        }
        outcome
            .is_none_or(|outcome| *outcome == Ok(rows))
            .then_some(next)
    }
}
