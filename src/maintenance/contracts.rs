//! The functions that return contract settings, and the trigger that invalidates cached contracts and grants.

use crate::contract::Contract;
use crate::error::Result;
use crate::grant::Access;
use crate::identity::Operation;
use crate::once::permission;
use crate::pg::call::FunctionCall;
use crate::pg::{extension, jsonb};
use crate::store::layout::CONTRACT;
use crate::value::{Text, Value};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_contract_defaults_0_1() = idempotency_contract_defaults;
    idempotency_invalidate_cache_0_1() = idempotency_invalidate_cache;
    idempotency_needs_reconciliation_0_7(Text) = needs_reconciliation;
}

pub fn idempotency_contract_defaults(call: &FunctionCall<'_>) -> Result<Datum> {
    let defaults = jsonb::copy(call.memory(), &Contract::defaults());
    Ok(call.value(Value::Json(defaults)))
}

/// Returns the operation's setting `reconcile`: whether an unfinished attempt waits for a verdict instead of expiring.
fn needs_reconciliation<'a>(call: &FunctionCall<'a>, operation: Option<Text<'a>>) -> Result<Datum> {
    let operation = Operation::parse(operation)?;
    let store = permission::open_for_any_scope(call, Access::Use)?;
    let contract = permission::contract_of(call, &store, operation)?;
    Ok(call.value(Value::Bool(contract.reconcile)))
}

/// The trigger function that makes all sessions discard their cached contracts and grants when either changes.
pub fn idempotency_invalidate_cache(call: &FunctionCall<'_>) -> Result<Datum> {
    if let Some(table) = call.triggering_table() {
        extension::invalidate_relcache(table);
        // On Citus the trigger fires on a shard, but sessions watch only the extension's own tables for invalidations.
        // Invalidate `operation_contract` too, so that sessions discard their cached contracts and grants.
        let schema = extension::schema_of_function(call.function());
        if let Some(contracts) = extension::lookup_relation(CONTRACT, schema) {
            extension::invalidate_relcache(contracts.oid);
        }
    }
    Ok(call.void())
}
