//! The planner support function, which warns about a statement that can lose a message. With Citus, it also controls
//! the delegation of calls.

use crate::error::Result;
use crate::maintenance::delegation;
use crate::pg::call::FunctionCall;
use crate::pg::planner::PlannedCall;
use crate::pg::{citus, errors};
use core::cell::Cell;
use pgrx::pg_sys::Datum;

sql_functions! {
    idempotency_plan_call_0_3(SupportRequest) = idempotency_plan_call;
}

thread_local! {
    static HAS_WARNED: Cell<bool> = const { Cell::new(false) };
}

/// The planner support function. The inner `Option` of `request` is `None` unless it is a `SupportRequestSimplify`.
/// Returns the expression that replaces the call, or a null pointer to leave it unchanged.
fn idempotency_plan_call<'a>(
    call: &FunctionCall<'a>,
    request: Option<Option<PlannedCall<'a>>>,
) -> Result<Datum> {
    let Some(planned) = request.flatten() else {
        return Ok(call.void());
    };
    warn_about_recheck(&planned);
    if citus::is_installed() {
        delegation::rewrite(call, &planned)
    } else {
        Ok(call.void())
    }
}

/// Warns, once per session, if READ COMMITTED could evaluate `accept_message` or `accept_position` twice for a row
/// (EvalPlanQual). It warns at planning time, because tests rarely have the concurrent update that loses a message.
fn warn_about_recheck(planned: &PlannedCall<'_>) {
    if HAS_WARNED.get() || !planned.may_be_rechecked() {
        return;
    }
    let function = planned.function_name();
    // On Citus, other functions have this support function too, but need no warning.
    if !matches!(function.as_str(), "accept_message" | "accept_position") {
        return;
    }
    HAS_WARNED.set(true);
    errors::warning_with_hint(
        &format!("{function}() can lose a message in a statement that updates, deletes or locks rows"),
        "If another transaction changes a row concurrently, the call is evaluated again and returns false, so the \
         message is recorded but not applied.",
        &format!(
            "Call it in a statement of its own, or as the only condition of a MATERIALIZED query: WITH fresh AS \
             MATERIALIZED (SELECT WHERE {function}(...)) UPDATE ... FROM fresh."
        ),
    );
}
