//! The helper that the SQL function `import_requests` calls to validate and encode each imported request.

use crate::body;
use crate::error::{Error, INVALID_ARGUMENT, Result, TRANSIENT_STATUS};
use crate::identity;
use crate::once::{arguments, first_call};
use crate::pg::call::FunctionCall;
use crate::record::{self, IncomingRequest, StoredRequest};
use crate::value::{Json, Text, Value};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_imported_0_2(Text, Text, Text, Jsonb, Jsonb, Int) = idempotency_imported;
}

/// Returns a row of five columns: the reason why the request cannot be imported (NULL if it can), whether a transaction
/// holds the key, and the `request`, `comparison` and `response` values to store under the contract.
fn idempotency_imported<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
    request: Option<Json<'a>>,
    response: Option<Json<'a>>,
    http_status: Option<i32>,
) -> Result<Datum> {
    let identity = [scope, operation, request_key];
    let columns = match check_and_encode(call, identity, request, response, http_status) {
        Ok((is_held, stored)) => {
            let [request, comparison, response] =
                stored.map(|json| json.map_or(Value::Null, Value::Json));
            let is_held = Value::Bool(is_held);
            [Value::Null, is_held, request, comparison, response]
        }
        // Return a problem with this request instead of raising it, so that the caller can check the other requests.
        Err(error) if matches!(error.reason(), Some(INVALID_ARGUMENT | TRANSIENT_STATUS)) => {
            let problem = call.memory().text(error.report().message.as_bytes());
            let mut columns = [Value::Null; 5];
            columns[0] = Value::Text(problem);
            columns
        }
        Err(error) => return Err(error),
    };
    Ok(call.row(&columns))
}

/// Validates an imported record like a first call. Returns whether another transaction holds the key, and the values to
/// store in the columns `request`, `comparison` and `response`.
fn check_and_encode<'a>(
    call: &FunctionCall<'a>,
    [scope, operation, request_key]: [Option<Text<'a>>; 3],
    request: Option<Json<'a>>,
    response: Option<Json<'a>>,
    http_status: Option<i32>,
) -> Result<(bool, [Option<Json<'a>>; 3])> {
    let checked = arguments::open_request(call, scope, operation, request_key)?;
    checked.reject_built_in()?;
    let (memory, contract) = (checked.memory, &checked.contract);
    let incoming = request.map_or(IncomingRequest::Nothing, |request| {
        checked.incoming(request)
    });
    first_call::check_first_call(Some(contract), checked.identity()?, &incoming)?;
    let http_status = arguments::check_http_status(http_status)?;
    arguments::require_final_status(contract, http_status, Error::transient_response)?;
    let response = identity::require("response", response)?;
    body::check_response(response, contract)?;
    let response = record::stored_response(memory, contract, &checked.parts(), response);
    let (request, comparison) = match incoming.to_stored(memory, Some(contract)) {
        StoredRequest::Body {
            request,
            comparison,
        } => (request, comparison),
        // Not reached: built-in operations were rejected above.
        StoredRequest::Credit { .. } | StoredRequest::Message { .. } => (None, None),
    };
    let identity = checked.identity()?;
    checked.store.prepare_import(identity)?; // On Citus, locks the shards against moves.
    let (holder, _) = checked.store.holder_and_created_at(identity)?;
    let is_held = holder.transaction().is_some();
    Ok((is_held, [request, comparison, response]))
}
