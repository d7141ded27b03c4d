//! Checks the caller's access to a scope, and opens the store.

use crate::contract::Contract;
use crate::error::{Error, Result};
use crate::grant::{self, Access, Scopes};
use crate::identity::{Operation, RecordTable};
use crate::pg::call::FunctionCall;
use crate::pg::setting;
use crate::store::grants::CallerGrants;
use crate::store::{Store, contracts};
use crate::value::Text;
use std::rc::Rc;

/// Opens the store for `table`. Fails with 42501 unless the caller has `use` access to the scope.
pub fn open_for_table<'a>(
    call: &FunctionCall<'a>,
    table: RecordTable,
    scope: impl FnOnce() -> Vec<u8>,
) -> Result<Store<'a>> {
    open(call, Access::Use, scope)?.for_table(table)
}

/// Opens the store, which uses SQL until `Store::for_table` enables direct table access. Fails with 42501 unless the
/// caller has `access` to the scope, as the table owner always does. `scope` is called only if a grant needs it.
pub fn open<'a>(
    call: &FunctionCall<'a>,
    access: Access,
    scope: impl FnOnce() -> Vec<u8>,
) -> Result<Store<'a>> {
    let store = Store::open(call.function(), call.memory())?;
    let caller = CallerGrants::for_current_user(store.installation(), call.memory())?;
    if !caller.is_owner {
        grant::permit(&caller.grants, access, scope, setting::value)?;
    }
    if access == Access::Operate {
        // On a Citus worker node, reject the call unless the tables are distributed. The SQL functions that purge and
        // erase records rely on this check, and have none themselves.
        store.installation().require_distributed_records()?;
    }
    Ok(match access {
        Access::Read | Access::Support => store.for_inspection(), // needs no Citus shard locks
        Access::Use | Access::Operate => store,
    })
}

/// Opens the store for a batch. Fails with 42501 unless the caller has `use` access to some scope, and to the scope of
/// each item.
pub fn open_for_scopes<'a, T>(
    call: &FunctionCall<'a>,
    items: impl Iterator<Item = T>,
    scope_of: impl Fn(T) -> Vec<u8>,
) -> Result<Store<'a>> {
    let store = open_for_any_scope(call, Access::Use)?;
    let caller = CallerGrants::for_current_user(store.installation(), call.memory())?;
    if !caller.is_owner {
        for item in items {
            grant::permit(
                &caller.grants,
                Access::Use,
                || scope_of(item),
                setting::value,
            )?;
        }
    }
    Ok(store)
}

/// Opens the store to read data that belongs to no scope, such as a contract. Fails with 42501 unless the caller has a
/// grant of `access` for at least one scope.
pub fn open_for_any_scope<'a>(call: &FunctionCall<'a>, access: Access) -> Result<Store<'a>> {
    let store = Store::open(call.function(), call.memory())?;
    let caller = CallerGrants::for_current_user(store.installation(), call.memory())?;
    if !caller.is_owner && caller.grants.iter().all(|grant| grant.access != access) {
        return Err(Error::Scope);
    }
    Ok(store)
}

/// Whether the caller has `access` to `scope`, or to every scope if `scope` is `None`.
pub fn has_access(
    call: &FunctionCall<'_>,
    access: Access,
    scope: Option<Text<'_>>,
) -> Result<bool> {
    let store = Store::open(call.function(), call.memory())?;
    let caller = CallerGrants::for_current_user(store.installation(), call.memory())?;
    if caller.is_owner {
        return Ok(true);
    }
    let Some(scope) = scope else {
        return Ok(grant::permits_all(&caller.grants, access));
    };
    let scope = || scope.bytes().to_vec();
    Ok(grant::permit(&caller.grants, access, scope, setting::value).is_ok())
}

/// Whether any of the caller's grants takes its scope from a configuration parameter.
pub fn depends_on_setting(call: &FunctionCall<'_>) -> Result<bool> {
    let store = Store::open(call.function(), call.memory())?;
    let caller = CallerGrants::for_current_user(store.installation(), call.memory())?;
    let mut grants = caller.grants.iter();
    Ok(grants.any(|grant| matches!(grant.scopes, Scopes::Setting(_))))
}

pub fn contract_of<'a>(
    call: &FunctionCall<'a>,
    store: &Store<'a>,
    operation: Operation<'a>,
) -> Result<Rc<Contract>> {
    contracts::lookup(store.installation(), call.memory(), operation.name())
}
