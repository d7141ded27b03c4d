//! Compares the server's results with the model's predictions.

use std::collections::HashMap;
use std::future::Future;
use std::pin::Pin;

use futures_util::future::join_all;
use tokio_postgres::{Error, Row};

use super::draw::Step;
use super::types::{Event, PredictedRow, Prediction, Record, Token, Verdict};
use crate::session::{self, Rejection};

/// A statement whose result is pending.
pub type Sent<'a> = Pin<Box<dyn Future<Output = Result<Vec<Row>, Error>> + Send + 'a>>;

pub const SCOPES: [&str; 2] = ["north", "south"];
/// Column indexes in a result row.
pub const KEY: usize = 1;
pub const STATE: usize = 2;
pub const TOKEN: usize = 5;
const PROVIDER_KEY: usize = 10;
const NEVER_ISSUED: &str = "ffffffff-0000-4000-8000-000000000000";

/// The expected result of a statement.
pub struct Expected {
    step: Step,
    is_look: bool,
    result: Prediction,
}

/// Values that the model cannot predict and learns from results: server-issued tokens and provider keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Known {
    /// The request key, which is a number.
    name: String,
    tokens: HashMap<Token, String>,
    provider_keys: HashMap<(usize, u8), String>,
}

impl Expected {
    pub fn of(step: Step, result: Prediction) -> Self {
        let is_look = false;
        Expected {
            step,
            is_look,
            result,
        }
    }

    pub fn look(step: Step, result: Prediction) -> Self {
        let is_look = true;
        Expected {
            step,
            is_look,
            result,
        }
    }
}

impl Known {
    pub fn of(name: &str) -> Self {
        Known {
            name: name.to_owned(),
            tokens: HashMap::new(),
            provider_keys: HashMap::new(),
        }
    }

    pub fn learn(&mut self, token: Token, uuid: &str) {
        self.tokens.insert(token, uuid.to_owned());
    }

    pub fn has(&self, token: Token) -> bool {
        matches!(token, Token::Chosen(_)) || self.tokens.contains_key(&token)
    }

    pub fn uuid(&self, token: Token) -> String {
        match token {
            // Unique across sequences, because it includes the sequence's number.
            Token::Chosen(n) => format!("{n:08}-0000-4000-8000-{:0>12}", self.name),
            Token::Issued(..) => {
                let issued = self.tokens.get(&token).cloned();
                issued.unwrap_or_else(|| NEVER_ISSUED.to_owned())
            }
        }
    }

    /// Awaits all pending statements, and describes the first result that differs from the model's.
    pub async fn compare(&mut self, sent: &mut Vec<(Expected, Sent<'_>)>) -> Option<String> {
        let (expected, sent): (Vec<_>, Vec<_>) = sent.drain(..).unzip();
        let results = join_all(sent).await;
        expected
            .iter()
            .zip(results)
            .find_map(|(expected, result)| self.difference(expected, result))
    }

    fn difference(
        &mut self,
        expected: &Expected,
        result: Result<Vec<Row>, Error>,
    ) -> Option<String> {
        let Expected {
            step,
            is_look,
            result: model,
        } = expected;
        let outcome = match result {
            Ok(rows) => Ok(rows.iter().map(session::texts).collect()),
            Err(error) => match Rejection::of(&error) {
                Some(rejection) => Err(rejection),
                None => return Some(format!("step {}: {error}", step.number)),
            },
        };
        if self.agrees(model, &outcome) {
            return None;
        }
        let what = if *is_look {
            "what it left"
        } else {
            "its answer"
        };
        Some(format!(
            "step {}: {what} is to be\n    {model:?}\n  and is\n    {outcome:?}",
            step.number
        ))
    }

    /// Whether the server's outcome matches the model's prediction.
    pub fn agrees(&mut self, model: &Prediction, outcome: &session::Outcome) -> bool {
        match (model, outcome) {
            (Ok(model), Ok(rows)) => {
                model.len() == rows.len()
                    && model
                        .iter()
                        .zip(rows)
                        .all(|(model, row)| self.row(model, row) == *row)
            }
            (Err(model), Err(rejection)) => rejection.is(*model),
            _ => false,
        }
    }

    /// Formats a predicted row as the server would return it. Learns new tokens and provider keys from `actual`.
    fn row(&mut self, predicted: &PredictedRow, actual: &session::Row) -> session::Row {
        let own = |of: fn(&Record) -> Option<u8>| predicted.own.as_ref().and_then(of);
        let token = predicted.own.and_then(|own| own.token);
        if let (Some(token), Some(uuid)) = (token, &actual[TOKEN]) {
            // A new token must differ from all earlier ones. A duplicate is not learned, so the comparison fails.
            if !self.has(token) && !self.tokens.values().any(|known| known == uuid) {
                self.tokens.insert(token, uuid.clone());
            }
        }
        let provider_key = own(|own| own.provider_key).map(|generation| {
            let sent = actual[PROVIDER_KEY].clone();
            let known = self.provider_keys.entry((predicted.key, generation));
            known.or_insert(sent.unwrap_or_default()).clone()
        });
        let status = if predicted.state == "refused" {
            422
        } else {
            200
        };
        vec![
            Some(SCOPES[predicted.key].to_owned()),
            Some(self.name.clone()),
            Some(predicted.state.to_owned()),
            Some(predicted.replayed.to_string()),
            predicted.number.map(|number| number.to_string()),
            token.map(|token| self.uuid(token)),
            own(|own| own.point).map(|point| format!("point {point}")),
            // Recovery data is cleared when the attempt ends.
            own(|own| own.point.filter(|_| !own.has_ended()))
                .map(|point| format!("{{\"p\": {point}}}")),
            predicted
                .response
                .map(|response| format!("{{\"r\": {response}}}")),
            predicted.response.map(|_| status.to_string()),
            provider_key,
        ]
    }
}

/// Formats a key's events as the history query returns them.
pub fn history(events: &[(Event, Option<Token>, i32)]) -> String {
    let names = events.iter().map(|(event, ..)| match event {
        Event::Begun => "begun".to_owned(),
        Event::TakenOver => "taken_over".to_owned(),
        Event::Expired => "expired".to_owned(),
        Event::MarkedUnknown(note) => format!("marked_unknown {note}"),
        Event::Released => "released".to_owned(),
        Event::Retried => "retried".to_owned(),
        Event::Completed => "completed".to_owned(),
        Event::Refused => "refused".to_owned(),
        Event::Reconciled(Verdict::Completed) => "reconciled_completed".to_owned(),
        Event::Reconciled(Verdict::Refused) => "reconciled_refused".to_owned(),
        Event::Reconciled(Verdict::Retry) => "reconciled_retry".to_owned(),
        Event::ProviderKeyReplaced => "provider_key_replaced".to_owned(),
        Event::Abandoned => "abandoned".to_owned(),
    });
    names.collect::<Vec<_>>().join(", ")
}
