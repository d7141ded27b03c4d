//! Supplies the rows of the monitoring views on Citus, where a view cannot read tables with its owner's privileges.

use crate::error::Result;
use crate::grant::{self, Access, Scopes};
use crate::identity;
use crate::pg::call::FunctionCall;
use crate::pg::memory::Memory;
use crate::pg::{arrays, setting, srf};
use crate::store::Store;
use crate::store::grants::CallerGrants;
use crate::value::{Text, Value};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_read_distributed_0_3(Text) = idempotency_read_distributed;
}

/// Returns the rows of the monitoring view's data source `source`, limited to the scopes that the caller may read. A
/// role can call this function directly, bypassing the view, so the function checks the caller's grants itself.
fn idempotency_read_distributed<'a>(
    call: &FunctionCall<'a>,
    source: Option<Text<'a>>,
) -> Result<Datum> {
    let source = identity::require("source", source)?;
    let store = Store::open(call.function(), call.memory())?;
    let caller = CallerGrants::for_current_user(store.installation(), call.memory())?;
    let scopes = [Access::Read, Access::Support, Access::Operate]
        .map(|access| granted_scopes(&caller, access, call.memory()));
    store.with_distributed_queries(source, scopes, |queries| srf::return_queries(call, queries))
}

/// Returns the scopes in which the caller has `access`, as a `text[]`, or NULL if that is every scope.
fn granted_scopes<'a>(caller: &CallerGrants, access: Access, memory: Memory<'a>) -> Value<'a> {
    if caller.is_owner || grant::permits_all(&caller.grants, access) {
        return Value::Null;
    }
    // Start with the empty string, because `arrays::texts` requires at least one element. It matches no row, because no
    // scope is empty.
    let mut scopes = vec![memory.text(b"")];
    for grant in &caller.grants {
        let scope = match &grant.scopes {
            Scopes::All => continue, // It lacks `access`, or the function would have returned.
            Scopes::One(scope) => scope.to_vec(),
            Scopes::Setting(name) => setting::value(name).unwrap_or_default(),
        };
        // Keep the scope if this grant alone gives `access` to it.
        let only_this_grant = core::slice::from_ref(grant);
        if grant::permit(only_this_grant, access, || scope.clone(), setting::value).is_ok() {
            scopes.push(memory.text(&scope));
        }
    }
    Value::Texts(arrays::texts(memory, &scopes))
}
