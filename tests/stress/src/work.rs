//! One step of a transaction: a balance change, a call on an attempt, or a read of a log.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::attempts::{Act, Held};
use crate::call::{Call, Identity, Kind};
use crate::history::Movement;
use crate::session::{Failure, Row, Session};
use crate::stream::Reading;

#[derive(Clone, Debug)]
pub enum Work {
    Movement(Call),
    Attempt(Act),
    Stream(Reading),
}

impl Work {
    pub fn random(rng: &mut StdRng, transaction: usize, held: &[Held]) -> Self {
        match rng.random_range(0..100) {
            0..72 => Self::Movement(Call::random(rng, transaction)),
            72..92 => Self::Attempt(Act::random(rng, transaction, held)),
            _ => Self::Stream(Reading::random(rng, transaction)),
        }
    }

    pub fn identity(&self) -> &Identity {
        match self {
            Self::Movement(call) => &call.identity,
            Self::Attempt(act) => &act.identity,
            Self::Stream(reading) => &reading.identity,
        }
    }

    pub fn is_claim(&self) -> bool {
        matches!(self, Self::Attempt(act) if act.is_claim())
    }

    /// Returns the statement and its text parameters.
    pub fn sql(&self) -> (String, Vec<Option<String>>) {
        match self {
            Self::Movement(call) => (call.statement(), call.arguments()),
            Self::Attempt(act) => act.sql(),
            Self::Stream(reading) => reading.sql(),
        }
    }

    pub async fn send(&self, session: &Session) -> Result<Vec<Row>, Failure> {
        let (sql, arguments) = self.sql();
        match session.send(&sql, &arguments).await {
            // Another transaction holds the key and the wait timed out, so retry. For an attempt, this error can
            // instead be the correct result, meaning that its lease is still running.
            Err(Failure::Rejected(rejection))
                if rejection.is(("55P03", "idempotency_in_progress"))
                    && self.identity().kind != Kind::Attempt =>
            {
                Err(Failure::Again("55P03 in progress"))
            }
            Err(Failure::Rejected(rejection)) if rejection.sqlstate == "42883" => {
                Err(Failure::Absent)
            }
            result => result,
        }
    }

    /// A short name, under which the call is counted.
    pub fn name(&self) -> String {
        match self {
            Self::Movement(call) => format!("{:?}", call.function),
            Self::Attempt(act) => act.name(),
            Self::Stream(reading) => reading.name().to_owned(),
        }
    }

    /// Whether the call ran the effect (true) or was replayed (false). `None` if the result does not say.
    pub fn performed(&self, rows: &[Row]) -> Option<bool> {
        match self {
            Self::Movement(call) => Movement::performed(call, rows),
            _ => None,
        }
    }
}
