//! Models two keys and the transaction that changes them. The `rules` module defines the effect of each call.

use super::types::*;

/// The state that a rollback restores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Undoable {
    pub keys: [Key; 2],
    /// Attempts that were begun in this transaction.
    pub begun: Vec<(usize, Token)>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct World {
    pub is_repeatable: bool,
    pub is_reconciled: bool,
    pub now: Undoable,
    /// The states at the start of the open transaction, and at its savepoint.
    before: Option<Undoable>,
    savepoint: Option<Undoable>,
    has_failed: bool,
}

impl World {
    pub fn new(is_repeatable: bool, is_reconciled: bool) -> Self {
        World {
            is_repeatable,
            is_reconciled,
            ..World::default()
        }
    }

    pub fn key(&self, key: usize) -> &Key {
        &self.now.keys[key]
    }

    /// Adds an event to the key's history. Without reconciliation, an ordinary first run leaves none.
    pub fn note(&mut self, key: usize, event: Event, token: Option<Token>) {
        let (number, record) = (self.key(key).number(), self.key(key).record);
        if ![Event::Begun, Event::Completed, Event::Refused].contains(&event) {
            self.note_missing_beginning(key);
        } else if !self.is_reconciled
            && number == 1
            && record.is_some_and(|record| record.state == State::Pending)
        {
            return;
        }
        self.now.keys[key].history.push((event, token, number));
    }

    pub fn note_missing_beginning(&mut self, key: usize) {
        let key = &mut self.now.keys[key];
        let token = key.record.and_then(|record| record.token);
        if key.history.is_empty() && key.number() == 1 && token.is_some() {
            key.history.push((Event::Begun, token, 1));
        }
    }

    /// Predicts the result of `find_attempt` for the key.
    pub fn look(&self, key: usize) -> Prediction {
        if self.has_failed {
            return Err(FAILED_TRANSACTION);
        }
        let predicted = |record: Record| PredictedRow {
            own: Some(record),
            ..record.to_other(key)
        };
        Ok(self.key(key).record.map(predicted).into_iter().collect())
    }

    /// Whether the call is valid in the current transaction state. Invalid steps are skipped.
    pub fn allows(&self, call: Call) -> bool {
        match call {
            Call::Start | Call::StartRepeatableRead => self.before.is_none(),
            Call::Savepoint => self.before.is_some() && !self.has_failed,
            Call::RollbackToSavepoint => self.savepoint.is_some(),
            Call::Commit | Call::Rollback => self.before.is_some(),
            _ => true,
        }
    }

    /// Applies a step to the model, and returns its predicted result.
    pub fn make(&mut self, step: usize, key: usize, call: Call) -> Prediction {
        match call {
            Call::Start | Call::StartRepeatableRead => self.before = Some(self.now.clone()),
            Call::Savepoint => self.savepoint = Some(self.now.clone()),
            Call::RollbackToSavepoint => {
                self.now = self.savepoint.clone().unwrap_or_default();
                self.has_failed = false;
            }
            Call::Commit | Call::Rollback => {
                let before = self.before.take().unwrap_or_default();
                if self.has_failed || call == Call::Rollback {
                    self.now = before;
                }
                self.now.begun.clear();
                self.savepoint = None;
                self.has_failed = false;
            }
            Call::Look => return self.look(key),
            _ if self.has_failed => return Err(FAILED_TRANSACTION),
            _ => {
                let before = self.now.clone();
                let result = self.call(step, key, call);
                if result.is_err() {
                    self.now = before;
                    self.has_failed = self.before.is_some();
                }
                if self.before.is_none() {
                    self.now.begun.clear();
                }
                return result;
            }
        }
        Ok(vec![])
    }
}
