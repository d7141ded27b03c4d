//! Detects that a statement evaluates a call again for a message that it has accepted. The second result would be
//! "duplicate", so the statement would skip the message's work.

use crate::pg::call::FunctionCall;
use crate::pg::memory::allocator;
use crate::pg::{compat, syscache};
use core::cell::Cell;
use core::ffi::{c_void, CStr};
use core::iter::successors;
use core::ptr::{self, null_mut};
use pgrx::pg_sys;
use pgrx::pg_sys::NodeTag::{T_Aggref, T_GroupingFunc, T_Param, T_SubPlan, T_Var, T_WindowFunc};

/// Where a call is evaluated. The pointers are only compared.
#[derive(Clone, Copy)]
struct CallSite {
    /// The command ID and the snapshot of the calling statement.
    statement: (pg_sys::CommandId, pg_sys::Snapshot),
    /// The memory in which the call was prepared, usually that of the executor.
    memory: pg_sys::MemoryContext,
    /// The call's node in the plan.
    expression: *mut pg_sys::Node,
}

thread_local! {
    /// The site of this transaction's last call that accepted a message.
    static LAST_ACCEPTED: Cell<Option<CallSite>> = const { Cell::new(None) };
}

impl CallSite {
    /// Returns `None` if the call belongs to no statement.
    fn of(call: &FunctionCall<'_>) -> Option<Self> {
        // SAFETY: the active snapshot is valid if one is set, and PostgreSQL sets `flinfo` for every call from SQL.
        unsafe {
            let snapshot = pg_sys::ActiveSnapshotSet().then(|| pg_sys::GetActiveSnapshot())?;
            let function = &*(*call.fcinfo).flinfo;
            Some(CallSite {
                statement: ((*snapshot).curcid, snapshot),
                memory: function.fn_mcxt,
                expression: function.fn_expr,
            })
        }
    }
}

/// Notes that the call has accepted a message.
pub fn note_accepted(call: &FunctionCall<'_>) {
    // The next statement must get another command ID, even if the record was written on another Citus node.
    // SAFETY: only sets a backend-local flag, because a function that writes never runs in a parallel worker.
    unsafe { pg_sys::GetCurrentCommandId(true) };
    LAST_ACCEPTED.set(CallSite::of(call));
}

/// Whether a call that has found a duplicate repeats a call that its statement has accepted. It does in a recheck, and
/// if its first `id_arguments`, which identify the message, are the same for every row. Two rows of a table with the
/// same ID are a real duplicate.
pub fn repeats_accepted(call: &FunctionCall<'_>, id_arguments: usize) -> bool {
    let Some((accepted, site)) = LAST_ACCEPTED
        .get()
        .and_then(|a| Some((a, CallSite::of(call)?)))
    else {
        return false;
    };
    accepted.statement == site.statement
        && (is_recheck_of(call, accepted.memory)
            || accepted.expression == site.expression && has_fixed_arguments(call, id_arguments))
}

/// Called when a transaction ends, because the next one reuses its command IDs.
pub(super) fn clear() {
    LAST_ACCEPTED.set(None);
}

/// Whether the call is in the recheck of a concurrently changed row (EvalPlanQual), which runs in a second executor
/// inside the memory of `executor`.
fn is_recheck_of(call: &FunctionCall<'_>, executor: pg_sys::MemoryContext) -> bool {
    // SAFETY: the call's memory context and its ancestors are alive, and each has a name.
    unsafe {
        let memory = &*(*(*call.fcinfo).flinfo).fn_mcxt;
        let mut ancestors = successors(memory.parent.as_ref(), |context| context.parent.as_ref());
        CStr::from_ptr(memory.name) == c"ExecutorState"
            && ancestors.any(|context| ptr::eq(context, executor))
    }
}

/// Whether the call's first `count` arguments depend only on constants and on the statement's parameters.
fn has_fixed_arguments(call: &FunctionCall<'_>, count: usize) -> bool {
    // SAFETY: `fn_expr` is null or the call's planned expression, whose tag identifies its type. The walks only
    // read the arguments.
    unsafe {
        let expression = (*(*call.fcinfo).flinfo).fn_expr;
        if expression.is_null() || (*expression).type_ != pg_sys::NodeTag::T_FuncExpr {
            return false;
        }
        let arguments = syscache::cells((*expression.cast::<pg_sys::FuncExpr>()).args);
        let mut identifying = arguments.take(count).map(|cell| cell.ptr_value.cast());
        !identifying
            .any(|node| reads_row(node, null_mut()) || pg_sys::contain_volatile_functions(node))
    }
}

/// A tree walker that finds a part of a planned expression whose value comes from the current row or from a subquery.
#[pgrx::pg_guard]
unsafe extern "C-unwind" fn reads_row(node: *mut pg_sys::Node, context: *mut c_void) -> bool {
    allocator::with_spare_block(|| {
        // SAFETY: the walker passes null or a valid node, whose tag identifies its type.
        unsafe {
            match node.as_ref().map(|node| node.type_) {
                None => false,
                Some(T_Var | T_Aggref | T_GroupingFunc | T_WindowFunc | T_SubPlan) => true,
                Some(T_Param) => {
                    (*node.cast::<pg_sys::Param>()).paramkind != pg_sys::ParamKind::PARAM_EXTERN
                }
                Some(_) => compat::walk(node, reads_row, context),
            }
        }
    })
}
