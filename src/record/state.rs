//! The states of a record, and what each may become.

use crate::value::Text;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecordState {
    /// Reserved, and not finished: by this transaction, or by an attempt.
    Pending,
    Completed,
    Refused,
    /// An attempt whose outcome nobody knows.
    Unknown,
    /// Cancelled with nothing performed: every call with the key is refused.
    Abandoned,
    /// It was used, and its record has been purged.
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

    /// The state as the tables and SQL have it.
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

    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|state| state.name().bytes() == name)
    }

    /// Whether a retry is answered from a record in this state.
    pub fn is_final(self) -> bool {
        matches!(self, RecordState::Completed | RecordState::Refused)
    }

    /// Whether a record in this state may come to be in another. What is final stays so, until it
    /// is purged and only remembered.
    pub fn may_become(self, next: RecordState) -> bool {
        match self {
            // To itself: an attempt that is taken over, released or renewed. Abandoned: by the transaction
            // that has just reserved it.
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
