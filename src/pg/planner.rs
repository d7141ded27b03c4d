//! A function call as the planner presents it to a support function.

use crate::pg::memory::allocator;
use crate::pg::{compat, syscache};
use core::ffi::c_void;
use pgrx::pg_sys::{self, CmdType, Datum, NodeTag, Oid};

/// A function call that the planner is simplifying.
pub struct PlannedCall<'a> {
    pub(super) expression: &'a pg_sys::FuncExpr,
    /// The planner's state for the query level that contains the call. It is absent outside a query.
    pub(super) root: Option<&'a pg_sys::PlannerInfo>,
    /// The innermost error context callback during planning, which shows where the statement comes from.
    pub(super) error_context: Option<&'a pg_sys::ErrorContextCallback>,
}

impl<'a> PlannedCall<'a> {
    /// Extracts the call from a `SupportRequestSimplify`. Returns `None` for any other support request.
    ///
    /// # Safety
    /// `request` is the argument of a planner support function, and outlives the result.
    pub unsafe fn from_support_request(
        request: Datum,
        error_context: Option<&'a pg_sys::ErrorContextCallback>,
    ) -> Option<Self> {
        let request = request.cast_mut_ptr::<pg_sys::SupportRequestSimplify>();
        // SAFETY: every request starts with its node tag, and a SupportRequestSimplify always has an `fcall`. Its
        // `root` is null or the planner's state.
        unsafe {
            ((*request).type_ == NodeTag::T_SupportRequestSimplify).then(|| PlannedCall {
                expression: &*(*request).fcall,
                root: (*request).root.as_ref(),
                error_context,
            })
        }
    }

    pub fn function_name(&self) -> String {
        // SAFETY: the name is null or a NUL-terminated copy.
        unsafe { syscache::copy_cstring(pg_sys::get_func_name(self.expression.funcid)) }
    }

    /// Whether READ COMMITTED can evaluate the call again, to recheck a concurrently changed row (EvalPlanQual). Only
    /// the call's own query level is examined, because a support function sees nothing else reliably.
    pub fn may_be_rechecked(&self) -> bool {
        // SAFETY: `parse` is null or the query that is being planned.
        let Some(query) = self.root.and_then(|root| unsafe { root.parse.as_ref() }) else {
            return false;
        };
        let locks_rows = !query.rowMarks.is_null()
            || matches!(
                query.commandType,
                CmdType::CMD_UPDATE | CmdType::CMD_DELETE | CmdType::CMD_MERGE
            );
        // Assume a recheck unless the call is in FROM or RETURNING. Searching the rechecked expressions instead would
        // miss a call from a SQL function that is being inlined, because that call is not in the query yet.
        locks_rows && !self.is_in_from_or_returning(query)
    }

    /// Whether the query calls the function in FROM or RETURNING, which a recheck does not evaluate. The planner does
    /// not say which call it is simplifying, so one such call makes the result true for the query's other calls too.
    fn is_in_from_or_returning(&self, query: &pg_sys::Query) -> bool {
        let mut function = self.expression.funcid;
        let context = (&raw mut function).cast();
        // SAFETY: the range table is NIL or a list of RangeTblEntry, and the other lists are NIL or hold
        // expressions. `function` outlives the walks.
        unsafe {
            syscache::cells(query.rtable)
                .map(|cell| (*cell.ptr_value.cast::<pg_sys::RangeTblEntry>()).functions)
                .chain([query.returningList])
                .any(|list| calls_function(list.cast(), context))
        }
    }
}

/// A tree walker that finds a call of the function whose OID `function` points to. It does not enter subqueries.
#[pgrx::pg_guard]
unsafe extern "C-unwind" fn calls_function(node: *mut pg_sys::Node, function: *mut c_void) -> bool {
    allocator::with_spare_block(|| {
        // SAFETY: the walker passes null or a valid node, whose tag identifies its type, and the caller's context.
        unsafe {
            match node.as_ref().map(|node| node.type_) {
                None | Some(NodeTag::T_Query) => false,
                Some(NodeTag::T_FuncExpr)
                    if (*node.cast::<pg_sys::FuncExpr>()).funcid == *function.cast::<Oid>() =>
                {
                    true
                }
                Some(_) => compat::walk(node, calls_function, function),
            }
        }
    })
}
