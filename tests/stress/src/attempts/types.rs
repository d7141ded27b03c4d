//! The words in which sequences of calls on attempts are drawn, predicted and played.

/// A fencing token, by where it comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Token {
    /// By its owner.
    Chosen(u8),
    /// By the server, in this step and for this key.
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

/// A step of a sequence. Numbers stand for requests, replies, notes and points.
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
    /// With another key for the provider.
    RetryAnew,
    ClaimStale(Lease),
    Abandon,
    Look,
    /// The request is performed in a transaction, as if it had no effect outside.
    RunOnce(u8),
    /// What no call does: time passes, records are lost and come back.
    RunOut,
    /// The record becomes older than `repeatable_for`.
    Age,
    Delete,
    Purge,
    Save,
    /// The row as it was saved in that step.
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
    /// None where nobody has asked for anything: the key was burnt.
    pub request: Option<u8>,
    /// None where it was never an attempt.
    pub number: Option<i32>,
    pub token: Option<Token>,
    pub lease: Lease,
    pub point: Option<u8>,
    pub reply: Option<u8>,
    /// Which of the provider's keys it has.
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

/// How an attempt stands, as a call is told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Told {
    pub key: usize,
    pub state: &'static str,
    pub replayed: bool,
    pub reply: Option<u8>,
    pub number: Option<i32>,
    /// All that only its owner is told.
    pub own: Option<Record>,
}

/// The SQLSTATE and the reason.
pub type Refusal = (&'static str, &'static str);
pub type Answer = Result<Vec<Told>, Refusal>;

pub const STALE: Refusal = ("22023", "idempotency_stale_attempt");
pub const MISMATCH: Refusal = ("22023", "idempotency_request_mismatch");
pub const ABANDONED: Refusal = ("22023", "idempotency_abandoned");
pub const HELD: Refusal = ("55P03", "idempotency_in_progress");
pub const WRONG_STATE: Refusal = ("55000", "idempotency_wrong_state");
pub const SAME_TRANSACTION: Refusal = ("55000", "idempotency_same_transaction");
pub const FAILED_TRANSACTION: Refusal = ("25P02", "");

impl Record {
    /// Of a request that was never an attempt.
    pub const BARE: Record = Record {
        state: State::Pending,
        request: None,
        number: None,
        token: None,
        lease: Lease::GivenBack,
        point: None,
        reply: None,
        provider_key: None,
        is_old: false,
    };

    /// The state as everybody is told it.
    pub fn told(&self) -> &'static str {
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

    pub fn to_other(self, key: usize) -> Told {
        Told {
            key,
            state: self.told(),
            replayed: self.has_ended(),
            reply: self.reply,
            number: self.number,
            own: None,
        }
    }

    /// To whoever asks for no attempt, but for the request.
    pub fn to_client(self, key: usize) -> Told {
        Told {
            number: None,
            ..self.to_other(key)
        }
    }

    pub fn to_owner(self, key: usize, state: &'static str) -> Told {
        Told {
            state,
            replayed: false,
            own: Some(self),
            ..self.to_other(key)
        }
    }
}
