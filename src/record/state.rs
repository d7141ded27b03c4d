//! The states of a record, and the allowed transitions between them.

use crate::value::Text;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    /// The key is held by this transaction or by an attempt, and the request has not finished.
    Pending,
    Completed,
    Refused,
    /// The attempt's outcome is unknown: the external effect may or may not have happened.
    Unknown,
    /// The key was canceled before any effect ran. Later requests with the key are rejected.
    Abandoned,
    /// The key was used, and its record has been purged or erased, leaving only a tombstone.
    Gone,
}

impl RecordState {
    pub const ALL: [RecordState; 6] = [
        RecordState::Pending,
        RecordState::Completed,
        RecordState::Refused,
        RecordState::Unknown,
        RecordState::Abandoned,
        RecordState::Gone,
    ];

    /// Returns the state's name, as stored in tables and returned to SQL.
    pub fn name(self) -> Text<'static> {
        match self {
            RecordState::Pending => constant_text!("pending"),
            RecordState::Completed => constant_text!("completed"),
            RecordState::Refused => constant_text!("refused"),
            RecordState::Unknown => constant_text!("unknown"),
            RecordState::Abandoned => constant_text!("abandoned"),
            RecordState::Gone => constant_text!("gone"),
        }
    }

    pub fn from_name(name: &[u8]) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|state| state.name().bytes() == name)
    }

    /// Whether a record in this state has an outcome that retries replay.
    pub fn is_final(self) -> bool {
        matches!(self, RecordState::Completed | RecordState::Refused)
    }

    /// Whether the transition from this state to `next` is allowed. A finished record can only become a tombstone. The
    /// purge of unfinished attempts does not follow these rules.
    pub fn may_become(self, next: RecordState) -> bool {
        match self {
            // Pending to pending is a takeover, release or renewal of an attempt. Pending to abandoned is
            // `abandon_request`, either on a key that it has just reserved or on a released attempt.
            RecordState::Pending => next != RecordState::Gone,
            RecordState::Unknown => matches!(
                next,
                RecordState::Pending | RecordState::Completed | RecordState::Refused
            ),
            RecordState::Completed | RecordState::Refused | RecordState::Abandoned => {
                next == RecordState::Gone
            }
            RecordState::Gone => false,
        }
    }
}
