//! `idempotency_has_access` checks the caller's grants, and `idempotency_sync_grants` gives grantees the SQL privileges
//! that their grants require.

use crate::error::{Error, Result};
use crate::grant::Access;
use crate::identity;
use crate::once::permission;
use crate::pg::call::FunctionCall;
use crate::store::Store;
use crate::value::{Text, Value};
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_has_access_0_1(Text, Text) = idempotency_has_access;
    idempotency_sync_grants_0_1() = idempotency_sync_grants;
}

/// Returns whether the caller has `access` to `scope`, or to every scope if `scope` is NULL.
fn idempotency_has_access<'a>(
    call: &FunctionCall<'a>,
    access: Option<Text<'a>>,
    scope: Option<Text<'a>>,
) -> Result<Datum> {
    let access = identity::require("access", access)?;
    let access = Access::from_name(access.bytes()).ok_or(Error::InvalidAccess)?;
    let has_access = permission::has_access(call, access, scope)?;
    Ok(call.value(Value::Bool(has_access)))
}

/// Gives grantees the SQL privileges that their grants require. The statements run as the table owner even if the
/// caller is a superuser, so that the owner's triggers and policies never run with superuser privileges.
fn idempotency_sync_grants(call: &FunctionCall<'_>) -> Result<Datum> {
    Store::open(call.function(), call.memory())?.sync_grants()?;
    Ok(call.void())
}
