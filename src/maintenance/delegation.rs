//! Decides whether Citus may delegate a call, that is, run it in a separate session on the node that stores its key.

use crate::error::Result;
use crate::once::permission;
use crate::pg::call::FunctionCall;
use crate::pg::planner::PlannedCall;
use crate::pg::{citus, transaction};
use crate::settings;
use crate::store::Store;
use core::time::Duration;
use pgrx::pg_sys::Datum;

/// Returns the expression that replaces a call, or a null pointer (`call.void()`) to let Citus delegate it unchanged. A
/// delegated call commits separately, so a call must run on this node if it is part of a larger statement, or needs
/// this transaction's read-only mode, snapshot or settings. It must also run here if its scope is NULL, which crashes
/// Citus 14.0.1, or if Citus cannot connect to other nodes as the caller's role.
pub fn rewrite(call: &FunctionCall<'_>, planned: &PlannedCall<'_>) -> Result<Datum> {
    let must_run_here = !planned.is_top_level()
        || planned.has_null_scope()
        || transaction::is_read_only()
        || transaction::uses_xact_snapshot()
        || !citus::can_log_in()
        || permission::depends_on_setting(call)?;
    if must_run_here {
        return Ok(planned.without_delegation());
    }
    Ok(match settings::wait_timeout() {
        None => call.void(),
        Some(timeout) => with_wait_timeout(call, planned, timeout)?
            .unwrap_or_else(|| planned.without_delegation()),
    })
}

/// Rewrites a debit or credit so that it passes this session's `idempotency.wait_timeout` to the Citus worker. Returns
/// `None` if the call must run on this node instead. That applies to all other functions, because their effects may
/// need local tables, and because an attempt's history records the caller's `application_name`.
fn with_wait_timeout(
    call: &FunctionCall<'_>,
    planned: &PlannedCall<'_>,
    timeout: Duration,
) -> Result<Option<Datum>> {
    // The timeout is sent by wrapping the argument `amount`, which has this index, in a function call that carries it.
    let amount_index = match planned.function_name().as_str() {
        "debit_once" | "debit_request" => 2,
        "consume_once" => 3,
        _ => return Ok(None),
    };
    // Do not rewrite a call that another node has delegated: it already carries the original caller's timeout, which
    // this node's setting must not replace. Do not rewrite a reusable plan either, because it would keep the setting's
    // current value.
    if citus::is_internal_session() || !planned.is_one_shot_plan() {
        return Ok(None);
    }
    let store = Store::open(call.function(), call.memory())?;
    // Row security policies and `lock_timeout` depend on this session's state, which the worker does not have. If
    // either applies, the call must run on this node.
    if store.row_security_applies() || citus::has_lock_timeout() {
        return Ok(None);
    }
    let schema = &store.installation().schema;
    let wrapper = citus::callable_function(schema, "idempotency_with_wait_timeout(int8, int4)");
    let milliseconds = i32::try_from(timeout.as_millis()).unwrap_or(i32::MAX);
    Ok(wrapper.map(|wrapper| planned.wrap_argument(amount_index, wrapper, milliseconds)))
}
