//! Types shared by the generator, the model and the runner of attempt sequences.

/// A fencing token, identified by its origin.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Token {
    /// Chosen by the client.
    Chosen(u8),
    /// Issued by the server, in the given step and for the given key.
    Issued(usize, usize),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lease {
    Runs,
    HasRunOut,
    GivenBack,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    Pending,
    Unknown,
    Completed,
    Refused,
    Abandoned,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    Completed,
    Refused,
    Retry,
}

/// A step of a sequence. Each `u8` identifies a request, response, note or recovery point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Call {
    Begin(u8, Option<Token>, Lease),
    Renew(Token, Lease),
    Checkpoint(Token, u8, Lease),
    Complete(Token, u8),
    Refuse(Token, u8),
    MarkUnknown(Token, u8),
    Release(Token),
    Retry(Token),
    Reconcile(Verdict, u8, Option<Token>),
    /// Reconciles as a retry, with a new provider key.
    RetryWithNewKey,
    ClaimStale(Lease),
    Abandon,
    Look,
    /// Runs the request through `run_sql_once`, instead of as an attempt.
    RunOnce(u8),
    /// The lease expires. This and the next five variants change the tables directly, without calling the extension.
    RunOut,
    /// The record becomes older than `repeatable_for`.
    Age,
    Delete,
    Purge,
    Save,
    /// Restores the row that was saved in the given step.
    Restore(usize),
    Start,
    StartRepeatableRead,
    Savepoint,
    RollbackToSavepoint,
    Commit,
    Rollback,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record {
    pub state: State,
    /// `None` if the key was abandoned before any request used it.
    pub request: Option<u8>,
    /// The attempt number, or `None` if the record was never an attempt.
    pub number: Option<i32>,
    pub token: Option<Token>,
    pub lease: Lease,
    pub point: Option<u8>,
    pub response: Option<u8>,
    /// The provider key's generation, which increases when the key is replaced.
    pub provider_key: Option<u8>,
    /// Created longer ago than `repeatable_for`.
    pub is_old: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    Begun,
    TakenOver,
    Expired,
    MarkedUnknown(u8),
    Released,
    Retried,
    Completed,
    Refused,
    Reconciled(Verdict),
    ProviderKeyReplaced,
    Abandoned,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Key {
    pub record: Option<Record>,
    /// Each event with its token and its attempt number.
    pub history: Vec<(Event, Option<Token>, i32)>,
    pub saved: Vec<(usize, Option<Record>)>,
}

impl Key {
    /// The attempt numbers of the entries with one of these events.
    pub fn numbers<'k>(&'k self, events: &'k [Event]) -> impl Iterator<Item = i32> + 'k {
        let entries = self
            .history
            .iter()
            .filter(|entry| events.contains(&entry.0));
        entries.map(|entry| entry.2)
    }

    /// The number of the current attempt, or 0.
    pub fn number(&self) -> i32 {
        self.record.and_then(|record| record.number).unwrap_or(0)
    }

    /// The last attempt, up to the current one, that an operator allowed to be retried, or 0.
    pub fn reconciled(&self) -> i32 {
        let verdicts = self.numbers(&[Event::Reconciled(Verdict::Retry)]);
        verdicts.filter(|&n| n <= self.number()).max().unwrap_or(0)
    }

    /// Whether an owner after that attempt may have called the provider.
    pub fn may_have_called_after(&self, attempt: i32) -> bool {
        let count = |events| self.numbers(events).filter(|&n| n > attempt).count() as i32;
        count(&[Event::Released]) < count(&OWNERS).max(self.number() - attempt)
    }

    pub fn is_unsettled(&self) -> bool {
        self.may_have_called_after(self.reconciled())
    }

    pub fn last_owner(&self) -> Option<Token> {
        self.history
            .iter()
            .rfind(|entry| OWNERS.contains(&entry.0))?
            .1
    }
}

const OWNERS: [Event; 2] = [Event::Begun, Event::TakenOver];

/// The predicted result row of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PredictedRow {
    pub key: usize,
    pub state: &'static str,
    pub replayed: bool,
    pub response: Option<u8>,
    pub number: Option<i32>,
    /// The full record, if the result includes its token, recovery point and provider key.
    pub own: Option<Record>,
}

/// An error's SQLSTATE and reason code.
pub type Rejection = (&'static str, &'static str);
pub type Prediction = Result<Vec<PredictedRow>, Rejection>;

pub const STALE: Rejection = ("22023", "idempotency_stale_attempt");
pub const MISMATCH: Rejection = ("22023", "idempotency_request_mismatch");
pub const ABANDONED: Rejection = ("22023", "idempotency_abandoned");
pub const HELD: Rejection = ("55P03", "idempotency_in_progress");
pub const WRONG_STATE: Rejection = ("55000", "idempotency_wrong_state");
pub const SAME_TRANSACTION: Rejection = ("55000", "idempotency_same_transaction");
pub const FAILED_TRANSACTION: Rejection = ("25P02", "");

impl Record {
    /// The default values for a record that was never an attempt.
    pub const BARE: Record = Record {
        state: State::Pending,
        request: None,
        number: None,
        token: None,
        lease: Lease::GivenBack,
        point: None,
        response: None,
        provider_key: None,
        is_old: false,
    };

    /// The state that functions report for this record.
    pub fn reported_state(&self) -> &'static str {
        match (self.state, self.lease) {
            (State::Pending, Lease::Runs) => "in_progress",
            (State::Pending, Lease::HasRunOut) => "expired",
            (State::Pending, Lease::GivenBack) => "released",
            (State::Unknown, _) => "unknown",
            (State::Completed, _) => "completed",
            (State::Refused, _) => "refused",
            (State::Abandoned, _) => "abandoned",
        }
    }

    pub fn has_ended(&self) -> bool {
        !matches!(self.state, State::Pending | State::Unknown)
    }

    pub fn to_other(self, key: usize) -> PredictedRow {
        PredictedRow {
            key,
            state: self.reported_state(),
            replayed: self.has_ended(),
            response: self.response,
            number: self.number,
            own: None,
        }
    }

    /// The result of a function that works on requests, and so returns no attempt number.
    pub fn to_client(self, key: usize) -> PredictedRow {
        PredictedRow {
            number: None,
            ..self.to_other(key)
        }
    }

    pub fn to_owner(self, key: usize, state: &'static str) -> PredictedRow {
        PredictedRow {
            state,
            replayed: false,
            own: Some(self),
            ..self.to_other(key)
        }
    }
}
