//! Detects that a statement evaluates a call again for a message that it has accepted. The second result would be
//! "duplicate", so the statement would skip the message's work.

use crate::pg::call::FunctionCall;
use crate::pg::memory::allocator;
use crate::pg::{compat, syscache};
use core::cell::Cell;
use core::ffi::{CStr, c_void};
use core::hash::{BuildHasher, BuildHasherDefault, Hash};
use core::iter::successors;
use core::ptr::{self, null_mut};
use pgrx::pg_sys;
use pgrx::pg_sys::NodeTag::{T_Aggref, T_GroupingFunc, T_Param, T_SubPlan, T_Var, T_WindowFunc};
use std::hash::DefaultHasher;

/// One evaluation of a call. The pointers are only compared.
#[derive(Clone, Copy, PartialEq)]
struct Evaluation {
    /// The command ID and the snapshot of the calling statement.
    statement: (pg_sys::CommandId, pg_sys::Snapshot),
    /// The memory of the executor that runs the call, if any.
    executor: Option<*const pg_sys::MemoryContextData>,
    site: Site,
    /// A hash of the message's identity.
    message: u64,
}

/// Tells the calls of one statement apart.
#[derive(Clone, Copy, PartialEq)]
enum Site {
    /// The positions in the statement's text of the call and of its identifying arguments. The planner's copies for a
    /// table's partitions share all of them, unlike two uses of an inlined function.
    Text([i32; 4]),
    /// The call's node in the plan, if a position is unknown, as in a view.
    Node(*const pg_sys::FuncExpr),
}

impl Site {
    fn of(expression: &pg_sys::FuncExpr, id_arguments: usize) -> Self {
        let mut positions = [expression.location; 4];
        // SAFETY: the arguments are a list of valid expressions, which are only read.
        unsafe {
            let arguments = syscache::cells(expression.args).take(id_arguments);
            for (position, argument) in positions.iter_mut().skip(1).zip(arguments) {
                *position = pg_sys::exprLocation(argument.ptr_value.cast());
            }
        }
        if positions.iter().all(|&position| position >= 0) {
            Site::Text(positions)
        } else {
            Site::Node(expression)
        }
    }
}

thread_local! {
    /// This transaction's last evaluation that accepted a message.
    static LAST_ACCEPTED: Cell<Option<Evaluation>> = const { Cell::new(None) };
}

impl Evaluation {
    /// Returns `None` if the call belongs to no statement.
    fn of(call: &FunctionCall<'_>, message: impl Hash, id_arguments: usize) -> Option<Self> {
        // SAFETY: the active snapshot is valid if one is set.
        let statement = unsafe {
            let snapshot = pg_sys::ActiveSnapshotSet().then(|| pg_sys::GetActiveSnapshot())?;
            ((*snapshot).curcid, snapshot)
        };
        Some(Evaluation {
            statement,
            executor: executors(call).next(),
            site: Site::of(expression(call)?, id_arguments),
            message: BuildHasherDefault::<DefaultHasher>::default().hash_one(message),
        })
    }
}

/// Notes the result of a call, and returns whether its statement would lose the message. The message's identity comes
/// from the call's first `id_arguments`, at most three.
pub fn loses_message(
    call: &FunctionCall<'_>,
    is_new: bool,
    message: impl Hash,
    id_arguments: usize,
) -> bool {
    if is_new {
        note_accepted(call, message, id_arguments);
        return false;
    }
    repeats_accepted(call, message, id_arguments)
}

fn note_accepted(call: &FunctionCall<'_>, message: impl Hash, id_arguments: usize) {
    // The next statement must get another command ID, even if the record was written on another Citus node.
    // SAFETY: only sets a backend-local flag, because a function that writes never runs in a parallel worker.
    unsafe { pg_sys::GetCurrentCommandId(true) };
    LAST_ACCEPTED.set(Evaluation::of(call, message, id_arguments));
}

/// Whether a call that has found a duplicate repeats a call that its statement has accepted. It does in a recheck, and
/// if its identifying arguments are the same for every row. Two rows of a table with the same ID are a real
/// duplicate.
fn repeats_accepted(call: &FunctionCall<'_>, message: impl Hash, id_arguments: usize) -> bool {
    let Some(accepted) = LAST_ACCEPTED.get() else {
        return false;
    };
    let Some(current) =
        Evaluation::of(call, message, id_arguments).filter(|e| e.statement == accepted.statement)
    else {
        return false;
    };
    // The recheck of a concurrently changed row (EvalPlanQual) runs in a second executor inside the first one.
    let is_recheck = executors(call)
        .skip(1)
        .any(|outer| Some(outer) == accepted.executor);
    is_recheck || current == accepted && has_fixed_arguments(call, id_arguments)
}

/// Called when a transaction ends, because the next one reuses its command IDs.
pub(super) fn clear() {
    LAST_ACCEPTED.set(None);
}

/// The memory contexts of the executors that enclose the call, the innermost first.
fn executors<'c>(
    call: &'c FunctionCall<'_>,
) -> impl Iterator<Item = *const pg_sys::MemoryContextData> + 'c {
    // SAFETY: PostgreSQL sets `flinfo` for every call from SQL. Its memory context and that context's ancestors outlive
    // the call, and each has a name.
    unsafe {
        let innermost = (*(*call.fcinfo).flinfo).fn_mcxt.as_ref();
        successors(innermost, |context| context.parent.as_ref())
            .filter(|context| CStr::from_ptr(context.name) == c"ExecutorState")
            .map(ptr::from_ref)
    }
}

/// The call's node in the plan, or `None` if it has none, as with the fast-path protocol.
fn expression<'c>(call: &'c FunctionCall<'_>) -> Option<&'c pg_sys::FuncExpr> {
    // SAFETY: `fn_expr` is null or a node that outlives the call, whose tag identifies its type.
    unsafe {
        let node = (*(*call.fcinfo).flinfo).fn_expr;
        (node.as_ref()?.type_ == pg_sys::NodeTag::T_FuncExpr).then(|| &*node.cast())
    }
}

/// Whether the call's first `count` arguments depend only on constants and on the statement's parameters.
fn has_fixed_arguments(call: &FunctionCall<'_>, count: usize) -> bool {
    // SAFETY: the arguments are valid expressions, which the walks only read.
    expression(call).is_some_and(|expression| unsafe {
        let mut identifying = syscache::cells(expression.args)
            .take(count)
            .map(|cell| cell.ptr_value.cast());
        !identifying
            .any(|node| reads_row(node, null_mut()) || pg_sys::contain_volatile_functions(node))
    })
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
