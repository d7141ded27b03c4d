//! Compares an incoming request with the request stored in a record.

use crate::body;
use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::json::{self, Difference, RecordedComparison, RecordedRequest, View};
use crate::limits::MAX_DIFFERENCES;
use crate::pg::jsonb::{self, Node};
use crate::record::request::IncomingRequest;
use crate::record::StoredRequest;
use crate::value::Json;
use core::cell::OnceCell;

/// A stored request prepared for comparison. Its rules are parsed once, however many requests it is compared with.
pub struct StoredComparison<'r, 'a> {
    request: &'r StoredRequest<'a>,
    ready: OnceCell<RecordedRequest<'a>>,
}

/// Whether a comparison only detects a mismatch, or also collects the differing paths.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Report {
    Verdict,
    Paths,
}

impl<'r, 'a> StoredComparison<'r, 'a> {
    pub fn new(request: &'r StoredRequest<'a>) -> Self {
        StoredComparison {
            request,
            ready: OnceCell::new(),
        }
    }

    /// Returns the paths at which `incoming` differs from the stored request, or `None` if it matches. Fails if
    /// `incoming` exceeds the limits on a stored body, or if a later version of the extension wrote the record's
    /// comparison rules.
    pub fn mismatch(&self, incoming: &IncomingRequest<'a>) -> Result<Option<Vec<Difference>>> {
        self.compare(incoming, Report::Paths)
    }

    /// Whether `incoming` differs from the stored request. The running time depends on the size of `incoming`, not on
    /// the size of the stored request. Fails like [`Self::mismatch`].
    pub fn differs_from(&self, incoming: &IncomingRequest<'a>) -> Result<bool> {
        Ok(self.compare(incoming, Report::Verdict)?.is_some())
    }

    fn compare(
        &self,
        incoming: &IncomingRequest<'a>,
        report: Report,
    ) -> Result<Option<Vec<Difference>>> {
        match (incoming, *self.request) {
            (IncomingRequest::Nothing, _) => Ok(None),
            (
                IncomingRequest::Body {
                    request,
                    identity,
                    contract,
                },
                StoredRequest::Body {
                    request: stored,
                    comparison,
                },
            ) => self.bodies(
                (stored, comparison),
                *request,
                identity,
                contract.as_deref(),
                report,
            ),
            (
                &IncomingRequest::Credit {
                    account_id,
                    amount,
                    message,
                },
                StoredRequest::Credit {
                    account_id: kept_account,
                    amount: kept_amount,
                    message: kept_message,
                },
            ) => {
                if kept_account != account_id {
                    // The credit belongs to another account, so do not reveal whether its amount or content differs.
                    return Ok(Some(vec![Difference::column("account_id")]));
                }
                let mut found = Vec::new();
                // `amount` is NULL in a row that the application inserted into `processed_message` directly. For such a
                // row, only the account is compared.
                if let Some(kept_amount) = kept_amount {
                    if kept_amount != amount {
                        found.push(Difference::column("amount"));
                    }
                    found.extend(messages(kept_message, message));
                }
                found.truncate(MAX_DIFFERENCES);
                Ok((!found.is_empty()).then_some(found))
            }
            (
                IncomingRequest::Message {
                    message,
                    identity,
                    contract,
                },
                StoredRequest::Message {
                    message: stored,
                    comparison,
                },
            ) => match message {
                Some(message) if stored.is_some() || comparison.is_some() => self.bodies(
                    (stored, comparison),
                    *message,
                    identity,
                    Some(contract),
                    report,
                ),
                _ => {
                    let is_same = message.is_none() && stored.is_none();
                    let is_same = is_same && comparison.map_or(Ok(true), compares_nothing)?;
                    Ok((!is_same).then(|| vec![Difference::column("message")]))
                }
            },
            _ => Ok(Some(vec![])),
        }
    }

    /// Compares two requests, and returns `None` if they match. The record's comparison rules are parsed only once.
    fn bodies(
        &self,
        (stored, comparison): (Option<Json<'a>>, Option<Json<'_>>),
        incoming: Json<'_>,
        identity: &[&[u8]],
        contract: Option<&Contract>,
        report: Report,
    ) -> Result<Option<Vec<Difference>>> {
        if comparison.is_none() && stored.is_some_and(|stored| jsonb::equal(stored, incoming)) {
            return Ok(None);
        }
        body::check_compared("request", incoming)?;
        let ready = match self.ready.get() {
            Some(ready) => ready,
            None => {
                let recorded = comparison.map_or(Ok(RecordedComparison::default()), read)?;
                let ready = RecordedRequest::new(recorded, stored.map(Node::from_json));
                self.ready.get_or_init(|| ready)
            }
        };
        let incoming = Node::from_json(incoming);
        let current = contract.map(|contract| &contract.comparison);
        if ready.matches(incoming, identity, current) {
            return Ok(None);
        }
        Ok(Some(match report {
            Report::Verdict => vec![],
            Report::Paths => ready.differences(incoming, current),
        }))
    }
}

fn read(comparison: Json<'_>) -> Result<RecordedComparison> {
    RecordedComparison::read(Node::from_json(comparison)).ok_or(Error::NewerRecord)
}

/// Whether a `comparison` column says that no request was stored, so that every request matches.
fn compares_nothing(comparison: Json<'_>) -> Result<bool> {
    Ok(read(comparison)?.matches_any_request())
}

fn messages(stored: Option<Json<'_>>, incoming: Option<Json<'_>>) -> Vec<Difference> {
    match (stored, incoming) {
        (None, None) => vec![],
        (Some(stored), Some(incoming)) => json::differences(
            "/message",
            View::new(Node::from_json(stored)),
            View::new(Node::from_json(incoming)),
        ),
        _ => vec![Difference::column("message")],
    }
}
