//! Converts between records and rows of `idempotency_record`, and applies a contract's storage settings to requests,
//! responses and refusals.
//!
//! A row has these columns, in order: `request`, `comparison`, `state`, `response`, `http_status`, `sqlstate`,
//! `message`, `detail`, `hint`, `completed_at`, `attempt`, `lease_until`, `created_at`.

use crate::body;
use crate::contract::Contract;
use crate::json::storage::StoredDigest;
use crate::json::{Paths, REDACTED, StorageMode, View, digest, encoded, serialize, storage};
use crate::pg::jsonb::{self, Node};
use crate::pg::memory::Memory;
use crate::record::attempt::AttemptSummary;
use crate::record::state::RecordState;
use crate::record::{
    EffectOutput, Record, RecordResult, Refusal, StoredRequest, as_json, as_text, as_timestamp,
    or_null,
};
use crate::value::{Json, Row, Text, Value};
use std::rc::Rc;

/// Decodes a row of `idempotency_record`. Returns `None` for a malformed row or an unknown state.
pub fn read<'a>(row: &[Value<'a>]) -> Option<Record<'a>> {
    let &[
        request,
        comparison,
        Value::Text(state),
        response,
        http_status,
        sqlstate,
        message,
        detail,
        hint,
        completed_at,
        attempt,
        lease_until,
        created_at,
    ] = row
    else {
        return None;
    };
    let as_int = |value| match value {
        Value::Int(number) => Some(number),
        _ => None,
    };
    Some(Record {
        state: RecordState::from_name(state.bytes())?,
        request: StoredRequest::Body {
            request: as_json(request),
            comparison: as_json(comparison),
        },
        output: EffectOutput {
            response: as_json(response),
            http_status: as_int(http_status),
            refusal: as_text(sqlstate).map(|sqlstate| Refusal {
                sqlstate,
                message: as_text(message),
                detail: as_text(detail),
                hint: as_text(hint),
            }),
        },
        attempt: match (as_int(attempt), as_timestamp(lease_until)) {
            (None, None) => None,
            (number, lease_until) => Some(AttemptSummary {
                number: number.unwrap_or(0),
                lease_until,
            }),
        },
        created_at: as_timestamp(created_at)?,
        completed_at: as_timestamp(completed_at),
    })
}

/// Returns the values of `request` and `comparison`. This table stores no credits or messages, so those yield NULLs.
pub fn request_columns<'a>(request: &StoredRequest<'a>) -> Row<'a> {
    match *request {
        StoredRequest::Body {
            request,
            comparison,
        } => vec![
            or_null(request, Value::Json),
            or_null(comparison, Value::Json),
        ],
        StoredRequest::Credit { .. } | StoredRequest::Message { .. } => vec![Value::Null; 2],
    }
}

pub fn result_columns<'a>(result: &RecordResult<'a>) -> Row<'a> {
    let EffectOutput {
        response,
        http_status,
        refusal,
    } = result.output;
    let refusal_field = |field: fn(&Refusal<'a>) -> Option<Text<'a>>| {
        or_null(refusal.as_ref().and_then(field), Value::Text)
    };
    vec![
        Value::Text(result.state.name()),
        or_null(response, Value::Json),
        or_null(http_status, Value::Int),
        refusal_field(|refusal| Some(refusal.sqlstate)),
        refusal_field(|refusal| refusal.message),
        refusal_field(|refusal| refusal.detail),
        refusal_field(|refusal| refusal.hint),
        or_null(result.completed_at, Value::Timestamp),
    ]
}

/// The request that a call passed. A first call stores it, and a retry is compared with the stored one.
#[derive(Clone, Debug)]
pub enum IncomingRequest<'a> {
    /// A JSON request. `identity` (scope, operation and key) is hashed into its digest, so that equal requests under
    /// different keys get different digests. `contract` is the operation's current contract, if one applies.
    Body {
        request: Json<'a>,
        identity: [&'a [u8]; 3],
        contract: Option<Rc<Contract>>,
    },
    /// A credit of `consume_once`.
    Credit {
        account_id: i64,
        amount: i64,
        message: Option<Json<'a>>,
    },
    /// A message of `accept_message`, with optional content. `identity` and `contract` are used as in `Body`.
    Message {
        message: Option<Json<'a>>,
        identity: [&'a [u8]; 3],
        contract: Rc<Contract>,
    },
    /// No request: the call only looks up the key's record. This variant matches any stored request.
    Nothing,
}

impl<'a> IncomingRequest<'a> {
    /// A request that is always stored whole and compared for equality. It needs no identity, which only a digest uses.
    pub fn exact(request: Json<'a>) -> Self {
        IncomingRequest::Body {
            request,
            identity: Default::default(),
            contract: None,
        }
    }

    /// Returns the form of this request that a new record stores. Without a contract, the whole request is stored.
    pub fn to_stored(&self, memory: Memory<'a>, contract: Option<&Contract>) -> StoredRequest<'a> {
        match *self {
            IncomingRequest::Nothing => StoredRequest::NOTHING,
            IncomingRequest::Credit {
                account_id,
                amount,
                message,
            } => StoredRequest::Credit {
                account_id,
                amount: Some(amount),
                message,
            },
            IncomingRequest::Body {
                request, identity, ..
            } => {
                let (request, comparison) = stored_body(memory, contract, request, &identity);
                StoredRequest::Body {
                    request,
                    comparison,
                }
            }
            IncomingRequest::Message {
                message, identity, ..
            } => {
                let stored =
                    message.map(|message| stored_body(memory, contract, message, &identity));
                let (message, comparison) = stored.unwrap_or_default();
                StoredRequest::Message {
                    message,
                    comparison,
                }
            }
        }
    }
}

/// Returns the values of the `request` and `comparison` columns for a new record. `request` is `None` if the contract
/// keeps only a digest or nothing. `comparison` is `None` if the whole body is stored and compared for equality.
fn stored_body<'a>(
    memory: Memory<'a>,
    contract: Option<&Contract>,
    body: Json<'a>,
    identity: &[&[u8]],
) -> (Option<Json<'a>>, Option<Json<'a>>) {
    match contract {
        Some(contract) if !contract.stores_requests_plainly() => {
            let mode = contract.keep_request;
            let request = match mode {
                StorageMode::Whole => Some(body),
                StorageMode::Redacted => {
                    Some(redact(memory, body, &contract.redacted_request_paths))
                }
                StorageMode::Digest | StorageMode::Nothing => None,
            };
            let rules = &contract.comparison;
            let column = rules.to_column(mode, Node::from_json(body), identity);
            (request, column.map(|column| jsonb::copy(memory, &column)))
        }
        _ => (Some(body), None),
    }
}

/// Returns the response as it is stored under the contract's `keep_response`, or `None` if nothing is kept. If a digest
/// is kept, `identity` (scope, operation and request key) is hashed into it.
pub fn stored_response<'a>(
    memory: Memory<'a>,
    contract: &Contract,
    identity: &[&[u8]],
    response: Json<'a>,
) -> Option<Json<'a>> {
    match contract.keep_response {
        StorageMode::Whole => Some(response),
        StorageMode::Redacted => Some(redact_response(memory, contract, response)),
        StorageMode::Digest => {
            let sha256 = digest::compute(View::new(Node::from_json(response)), identity);
            Some(jsonb::copy(memory, &serialize(&StoredDigest { sha256 })))
        }
        StorageMode::Nothing => None,
    }
}

fn redact<'a>(memory: Memory<'a>, body: Json<'_>, paths: &Paths) -> Json<'a> {
    let view = View::redacted(Node::from_json(body), paths);
    jsonb::build(memory, |writer| view.write(writer))
}

/// An attempt's response may be a string that holds JSON text. The paths then apply to that text, and the result is
/// such a string again. Text that is encoded further, or that `jsonb` cannot hold within the contract's limits, is
/// redacted whole.
fn redact_response<'a>(memory: Memory<'a>, contract: &Contract, response: Json<'_>) -> Json<'a> {
    let paths = &contract.redacted_response_paths;
    let Some(text) = encoded::content(Node::from_json(response)).filter(|_| !paths.is_empty())
    else {
        return redact(memory, response, paths);
    };
    let is_valid = |&json: &Json<'a>| body::check_attempt_response(json, contract).is_ok();
    let build = |node| jsonb::build(memory, |writer| writer.value(node));
    jsonb::text::parse(memory, text)
        .filter(|&inner| Node::from_json(inner).container().is_some())
        .map(|inner| redact(memory, inner, paths))
        .filter(is_valid)
        .map(|inner| build(Node::String(jsonb::text::print(memory, inner))))
        .filter(is_valid)
        .unwrap_or_else(|| build(REDACTED))
}

/// Returns the refusal as it is stored under the contract. Its message, detail and hint can contain response data, so
/// they are dropped unless the contract stores whole responses. Long texts are truncated.
pub fn stored_refusal<'a>(
    memory: Memory<'a>,
    contract: &Contract,
    refusal: Refusal<'a>,
) -> Refusal<'a> {
    if contract.keep_response != StorageMode::Whole {
        return Refusal {
            message: None,
            detail: None,
            hint: None,
            ..refusal
        };
    }
    let max_bytes = contract.max_response_bytes;
    let mut texts = [refusal.message, refusal.detail, refusal.hint];
    let bytes = texts.map(|text| text.map_or(b"".as_slice(), Text::bytes));
    let truncations = storage::truncate_texts(bytes, max_bytes);
    for (text, truncated) in texts.iter_mut().zip(truncations) {
        if let Some(truncated) = truncated {
            *text = Some(memory.text(truncated.as_bytes()));
        }
    }
    let [message, detail, hint] = texts;
    Refusal {
        message,
        detail,
        hint,
        ..refusal
    }
}

#[cfg(any(test, feature = "pg_test"))]
#[pgrx::pg_schema]
mod tests {
    use super::*;
    use crate::value::tests::text;
    use pgrx::prelude::*;

    #[pg_test]
    fn a_body_is_stored_whole_or_as_a_digest_by_contract() {
        let (memory, body) = (Memory::for_test(), Json::null());
        let stored = |keep_request| {
            let contract = Contract {
                keep_request,
                ..Contract::default()
            };
            stored_body(memory, Some(&contract), body, &[b"s", b"o:v1", b"k"])
        };
        assert_eq!(stored(StorageMode::Whole), (Some(body), None));
        let (request, comparison) = stored(StorageMode::Digest);
        assert!(request.is_none() && comparison.is_some());
        let response = stored_response(memory, &Contract::default(), &[], body);
        assert_eq!(response, Some(body));
    }

    #[pg_test]
    fn refusal_texts_are_kept_dropped_or_truncated_by_contract() {
        let stored_lengths = |keep_response, content: &str| {
            let contract = Contract {
                keep_response,
                max_response_bytes: 1,
                ..Contract::default()
            };
            let content = Some(text(content));
            let refusal = Refusal {
                sqlstate: text("P0001"),
                message: content,
                detail: content,
                hint: content,
            };
            let stored = stored_refusal(Memory::for_test(), &contract, refusal);
            [stored.message, stored.detail, stored.hint]
                .map(|text| text.map(|text| text.bytes().len()))
        };
        assert_eq!(stored_lengths(StorageMode::Whole, "no"), [Some(2); 3]);
        assert_eq!(stored_lengths(StorageMode::Digest, "no"), [None; 3]);
        let long = "no".repeat(1 << 14);
        let lengths = stored_lengths(StorageMode::Whole, &long);
        assert!(lengths.iter().flatten().all(|&bytes| bytes < long.len()));
    }
}
