//! `find_request`, `current_request` and the lookup that `explain_request` uses. They do not wait for the transaction
//! that holds a key.

use crate::attempt::this_transaction;
use crate::error::{Error, Result};
use crate::grant::Access;
use crate::identity::Identity;
use crate::once::arguments::{self, CheckedRequest};
use crate::once::outcome_row::columns;
use crate::once::result::lookup_outcome;
use crate::once::{unfinished, visibility};
use crate::pg::call::FunctionCall;
use crate::pg::probe::{self, Holder};
use crate::record::{Outcome, Record, StoredRequest};
use crate::value::{Text, Value};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_find_request_0_1(Text, Text, Text) = find_request;
    idempotency_look_0_1(Text, Text, Text) = idempotency_look;
    idempotency_current_request_0_1() = current_request;
}

/// Returns the outcome of the key's record, or no row. The caller needs `use` or `support` access to the scope.
fn find_request<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
) -> Result<Datum> {
    let checked = match arguments::open_request(call, scope, operation, request_key) {
        Err(Error::Scope) => {
            arguments::open_request_with(call, Access::Support, scope, operation, request_key)
        }
        result => result,
    }?;
    let outcome = find(&checked)?;
    let row = outcome.map(|outcome| columns(&outcome, &checked.contract));
    Ok(call.rows(row.as_ref().map(<[Value<'a>; 11]>::as_slice)))
}

/// Returns the request that this transaction is running or has reserved, or else the attempt that it last acted on, or
/// no row. The last column is the attempt number, which is NULL for a request.
fn current_request(call: &FunctionCall<'_>) -> Result<Datum> {
    let text = |bytes: &[u8]| Value::Text(call.memory().text(bytes));
    let request = unfinished::current().map(|identity| (identity, Value::Null));
    let attempt = || {
        let current = this_transaction::current();
        current.map(|(identity, number)| (identity, Value::Int(number)))
    };
    let row = request.or_else(attempt).map(|(identity, number)| {
        [
            text(identity.scope()),
            text(identity.operation()),
            text(identity.request_key()),
            number,
        ]
    });
    Ok(call.rows(row.as_ref().map(<[Value<'_>; 4]>::as_slice)))
}

/// Returns the row from which `explain_request` builds its explanation: the key's record without its request and
/// response, and the transaction that holds the key.
fn idempotency_look<'a>(
    call: &FunctionCall<'a>,
    scope: Option<Text<'a>>,
    operation: Option<Text<'a>>,
    request_key: Option<Text<'a>>,
) -> Result<Datum> {
    let checked = arguments::open_request_with(call, Access::Read, scope, operation, request_key)?;
    let status = inspect(&checked)?;
    let record = status.record.as_ref();
    let time = |time: Option<i64>| time.map_or(Value::Null, Value::Timestamp);
    let attempt = record.and_then(|record| record.attempt);
    let contract = &checked.contract;
    let expires_at =
        record.and_then(|record| Outcome::from_record(record).expires_at(contract.retention));
    let holder = match status.holder.transaction() {
        // Report the top-level transaction, because a subtransaction's ID leaves `pg_locks` when it commits.
        Some(transaction) => Some(probe::topmost(transaction).into_inner().into()),
        // The column normally holds a transaction ID. For a transaction on another Citus node, it holds the negated
        // node ID instead.
        None => status.holder_node.map(|node| -node),
    };
    Ok(call.row(&[
        record.map_or(Value::Null, |record| Value::Text(record.state.name())),
        record
            .and_then(|record| record.output.http_status)
            .map_or(Value::Null, Value::Int),
        record
            .and_then(|record| record.output.refusal)
            .map_or(Value::Null, |refusal| Value::Text(refusal.sqlstate)),
        time(record.map(|record| record.created_at)),
        time(record.and_then(|record| record.completed_at)),
        time(expires_at),
        attempt.map_or(Value::Null, |attempt| Value::Int(attempt.number)),
        time(attempt.and_then(|attempt| attempt.lease_until)),
        Value::Bool(contract.repeatable),
        holder.map_or(Value::Null, Value::Bigint),
        time(status.held_since),
    ]))
}

/// Returns the outcome of the key's record, or `None` if there is no record or row security hides its account.
fn find<'a>(checked: &CheckedRequest<'a>) -> Result<Option<Outcome<'a>>> {
    let store = &checked.store;
    let identity = checked.identity()?;
    let record = store.find(identity)?;
    // A debit's account is part of its identity. A credit's is known only from its record, so it is checked below.
    if let Identity::Debit { account_id, .. } = identity
        && !visibility::is_visible(store, account_id)?
    {
        return Ok(None);
    }
    let Some(record) = record else {
        checked.check_key_length()?; // The contract's limit applies only to a key without a record.
        return Ok(None);
    };
    if !is_record_visible(checked, &record)? {
        return Ok(None);
    }
    Ok(Some(lookup_outcome(identity, &record, store.now())))
}

/// A key's record, and the transaction that holds the key.
struct KeyStatus<'a> {
    record: Option<Record<'a>>,
    holder: Holder,
    /// The ID of the remote Citus node on which a transaction holds the key, if any.
    holder_node: Option<i64>,
    /// When the transaction that holds the key inserted its uncommitted record, in microseconds since 2000-01-01 UTC.
    /// `None` if it did not insert the record.
    held_since: Option<i64>,
}

/// Reads the status of a key without waiting for its holder. If row security hides its account, the key appears unused.
fn inspect<'a>(checked: &CheckedRequest<'a>) -> Result<KeyStatus<'a>> {
    let store = &checked.store;
    let identity = checked.identity()?;
    // Look for the transaction that holds the key before reading the record. If that transaction commits between the
    // two steps, its record is found. In the opposite order, neither the record nor the transaction would be found.
    let (holder, held_since) = store.holder_and_created_at(identity)?;
    let holder_node = match holder.transaction() {
        Some(_) => None,
        None => store.node_holding_key(identity, checked.parts())?,
    };
    let record = store.find(identity)?;
    // A debit's account is part of its identity, but a credit's is known only from its record.
    let is_visible = match (identity, &record) {
        (Identity::Debit { account_id, .. }, _) => visibility::is_visible(store, account_id)?,
        (_, Some(record)) => is_record_visible(checked, record)?,
        _ => true,
    };
    Ok(if is_visible {
        KeyStatus {
            record,
            holder,
            holder_node,
            held_since,
        }
    } else {
        KeyStatus {
            record: None,
            holder: Holder::NoEntry,
            holder_node: None,
            held_since: None,
        }
    })
}

/// Whether the caller may see a record. A credit of `consume_once` is hidden if row security hides its account.
pub(super) fn is_record_visible(checked: &CheckedRequest<'_>, record: &Record<'_>) -> Result<bool> {
    match record.request {
        StoredRequest::Credit { account_id, .. } => {
            visibility::is_visible(&checked.store, account_id)
        }
        StoredRequest::Body { .. } | StoredRequest::Message { .. } => Ok(true),
    }
}
