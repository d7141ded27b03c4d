//! Compares an incoming request with the request stored in a record. The record's `comparison` column holds the rules
//! for that, such as ignored paths, and is NULL if the whole request is stored and compared for equality.

use crate::body;
use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::json::{self, Difference, RecordedComparison, RecordedRequest, View};
use crate::limits::MAX_DIFFERENCES;
use crate::pg::jsonb::{self, Node};
use crate::record::StoredRequest;
use crate::record::request::IncomingRequest;
use crate::value::Json;
use core::cell::OnceCell;

/// A stored request prepared for comparison. Its rules are parsed once, however many requests it is compared with.
pub struct StoredComparison<'r, 'a> {
    request: &'r StoredRequest<'a>,
    parsed: OnceCell<RecordedRequest<'a>>,
}

/// Whether a comparison only detects a mismatch, or also collects the differing paths.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Report {
    MismatchOnly,
    Paths,
}

impl<'r, 'a> StoredComparison<'r, 'a> {
    pub fn new(request: &'r StoredRequest<'a>) -> Self {
        StoredComparison {
            request,
            parsed: OnceCell::new(),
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
        Ok(self.compare(incoming, Report::MismatchOnly)?.is_some())
    }

    /// Returns `None` if `incoming` matches the stored request, and otherwise the paths that differ, if any are known.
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
            ) => self.bodies_mismatch(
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
                    account_id: stored_account,
                    amount: stored_amount,
                    message: stored_message,
                },
            ) => {
                if stored_account != account_id {
                    // The credit belongs to another account, so do not reveal whether its amount or content differs.
                    return Ok(Some(vec![Difference::column("account_id")]));
                }
                let mut differences = Vec::new();
                // `amount` is NULL in a row that the application inserted into `processed_message` directly. For such a
                // row, only the account is compared.
                if let Some(stored_amount) = stored_amount {
                    if stored_amount != amount {
                        differences.push(Difference::column("amount"));
                    }
                    differences.extend(compare_messages(stored_message, message));
                }
                differences.truncate(MAX_DIFFERENCES);
                Ok((!differences.is_empty()).then_some(differences))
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
                Some(message) if stored.is_some() || comparison.is_some() => self.bodies_mismatch(
                    (stored, comparison),
                    *message,
                    identity,
                    Some(contract),
                    report,
                ),
                _ => {
                    // At least one message has no content, so they match only if neither has. The stored one had
                    // content if it has a `comparison`, unless that says that the contract stored nothing to compare.
                    let is_same = message.is_none()
                        && stored.is_none()
                        && comparison.map_or(Ok(true), compares_nothing)?;
                    Ok((!is_same).then(|| vec![Difference::column("message")]))
                }
            },
            // Requests of different kinds never match, and have no paths in common.
            _ => Ok(Some(vec![])),
        }
    }

    /// Compares `incoming` with a record's request and `comparison` column. Returns `None` if they match, and otherwise
    /// the differences that `report` asks for. The record's comparison rules are parsed only once.
    fn bodies_mismatch(
        &self,
        (stored, comparison): (Option<Json<'a>>, Option<Json<'_>>),
        incoming: Json<'_>,
        identity: &[&[u8]],
        contract: Option<&Contract>,
        report: Report,
    ) -> Result<Option<Vec<Difference>>> {
        // Fast path: without comparison rules, an equal request matches, and needs no limit check or parsing.
        if comparison.is_none() && stored.is_some_and(|stored| jsonb::equal(stored, incoming)) {
            return Ok(None);
        }
        body::check_compared("request", incoming)?;
        let parsed = match self.parsed.get() {
            Some(parsed) => parsed,
            None => {
                let rules =
                    comparison.map_or(Ok(RecordedComparison::default()), read_comparison)?;
                let parsed = RecordedRequest::new(rules, stored.map(Node::from_json));
                self.parsed.get_or_init(|| parsed)
            }
        };
        let incoming = Node::from_json(incoming);
        let current_rules = contract.map(|contract| &contract.comparison);
        if parsed.matches(incoming, identity, current_rules) {
            return Ok(None);
        }
        Ok(Some(match report {
            Report::MismatchOnly => vec![],
            Report::Paths => parsed.differences(incoming, current_rules),
        }))
    }
}

/// Parses a record's `comparison` column. Fails if it has a format that only a later version knows.
fn read_comparison(comparison: Json<'_>) -> Result<RecordedComparison> {
    RecordedComparison::read(Node::from_json(comparison)).ok_or(Error::NewerRecord)
}

/// Whether a `comparison` column says that no request was stored, so that every request matches.
fn compares_nothing(comparison: Json<'_>) -> Result<bool> {
    Ok(read_comparison(comparison)?.matches_any_request())
}

/// Returns the paths at which the `message` arguments of two credits differ. `None` matches only `None`.
fn compare_messages(stored: Option<Json<'_>>, incoming: Option<Json<'_>>) -> Vec<Difference> {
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
