//! Invalid calls. Each must be rejected with its SQLSTATE, and store nothing.

use rand::RngExt;
use rand::rngs::StdRng;

use crate::session::{Failure, Rejection, Session};

pub const BAD_INPUTS: &str = "bad inputs";

const CALLS: [(&str, &str); 24] = [
    ("22023", "debit_once(1, 'bad', 0)"),
    ("22023", "debit_once(1, 'bad', -1)"),
    ("22023", "debit_once(1, '', 1)"),
    ("22023", "debit_once(1, NULL, 1)"),
    ("22023", "debit_once(NULL, 'bad', 1)"),
    ("22023", "debit_request(1, repeat('b', 256), 1)"),
    ("23503", "debit_once(999, 'bad', 1)"),
    (
        "22003",
        "consume_once('bad', gen_random_uuid(), 1, 9223372036854775807)",
    ),
    ("22023", "consume_once('bad', NULL, 1, 1)"),
    ("22023", "consume_once('', gen_random_uuid(), 1, 1)"),
    (
        "22023",
        "run_once('bad', 'no version', 'bad', '1', 'deposit(jsonb)')",
    ),
    (
        "22023",
        "run_once('bad', 'bad:v1', 'bad', NULL, 'deposit(jsonb)')",
    ),
    (
        "42883",
        "run_once('bad', 'bad:v1', 'bad', '1', 'nothing(jsonb)')",
    ),
    (
        "42601",
        "run_sql_once('bad', 'bad:v1', 'bad', '1', 'SELEC 1')",
    ),
    (
        "22012",
        "run_sql_once('bad', 'bad:v1', 'bad', '1', 'SELECT 1/0')",
    ),
    ("55000", "reserve_request('bad', 'bad:v1', 'bad', '1')"),
    ("55000", "complete_request('bad', 'bad:v1', 'bad', '1')"),
    ("55000", "complete_request('1')"),
    ("22023", "abandon_request('bad', 'bad:v1', '')"),
    ("22023", "accept_message('bad', '')"),
    ("22023", "accept_position('bad', 'bad', NULL)"),
    (
        "22023",
        "begin_attempt('bad', 'bad:v1', 'bad', '1', '-1 second')",
    ),
    (
        "22023",
        "complete_attempt('bad', 'bad:v1', 'bad', gen_random_uuid(), '1')",
    ),
    ("22023", "purge_idempotency_batch(0)"),
];

/// Sends a random invalid call. Returns an error unless it is rejected with the expected SQLSTATE.
pub async fn send(session: &Session, rng: &mut StdRng) -> Result<(), Failure> {
    let (wanted, call) = CALLS[rng.random_range(0..CALLS.len())];
    let rejection = match session.batch(&format!("SELECT {call}")).await {
        Err(Failure::Rejected(rejection)) if rejection.sqlstate == wanted => return Ok(()),
        Err(Failure::Rejected(rejection)) => rejection,
        Err(interrupted) => return Err(interrupted),
        Ok(()) => Rejection::default(),
    };
    Err(Failure::Rejected(Rejection {
        message: format!(
            "{call} was to be refused with {wanted}: {}",
            rejection.message
        ),
        ..rejection
    }))
}
