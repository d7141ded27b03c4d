//! Controls whether Citus delegates a call to the worker that stores its key.
//!
//! A delegated call commits on its own and does not see the caller's settings. Citus delegates only if the distribution
//! argument is a constant, so a planner support function can prevent delegation by wrapping the arguments in COALESCE.

use core::ffi::c_void;
use pgrx::pg_sys::{self, Datum, NodeTag};

extern "C-unwind" {
    // Declared here to obtain the C function's address, because `pg_sys` exposes only a wrapper.
    fn ParamsErrorCallback(argument: *mut c_void);
}

/// A function call that the planner is simplifying.
pub struct PlannedCall<'a> {
    expression: &'a pg_sys::FuncExpr,
    /// The planner's innermost error context.
    error_context: Option<&'a pg_sys::ErrorContextCallback>,
}

impl<'a> PlannedCall<'a> {
    /// Extracts the call from a `SupportRequestSimplify`. Returns `None` for any other support request.
    ///
    /// # Safety
    /// `request` is the argument of a planner support function, and outlives the result.
    pub unsafe fn of_support_request(
        request: Datum,
        error_context: Option<&'a pg_sys::ErrorContextCallback>,
    ) -> Option<Self> {
        let request = request.cast_mut_ptr::<pg_sys::SupportRequestSimplify>();
        // SAFETY: every request starts with its node tag, and a SupportRequestSimplify always has an `fcall`.
        unsafe {
            ((*request).type_ == NodeTag::T_SupportRequestSimplify).then(|| PlannedCall {
                expression: &*(*request).fcall,
                error_context,
            })
        }
    }

    /// Whether the statement comes from the client, rather than from a function or trigger.
    pub fn is_top_level(&self) -> bool {
        // SPI and SQL functions push an error context while they plan. The client's statement has none, except the one
        // that reports the parameters of a Bind message.
        self.error_context.is_none_or(|context| {
            let callback = context.callback.map(|function| function as *const ());
            context.previous.is_null() && callback == Some(ParamsErrorCallback as *const ())
        })
    }

    /// Whether the first argument, which is the scope, is a NULL constant. Citus 14.0.1 hashes the distribution
    /// argument without checking for NULL, and crashes the server if its type is text.
    pub fn has_null_scope(&self) -> bool {
        // SAFETY: a list that is not NIL has a first element. It is read as a Const only if its tag says so.
        unsafe {
            self.expression.args.as_ref().is_some_and(|arguments| {
                let first =
                    pg_sys::strip_implicit_coercions((*arguments.elements).ptr_value.cast());
                (*first).type_ == NodeTag::T_Const && (*first.cast::<pg_sys::Const>()).constisnull
            })
        }
    }

    /// Returns an equivalent expression that Citus does not delegate. The support function returns it to the planner.
    pub fn without_delegation(&self) -> Datum {
        // SAFETY: changes only a copy of the call. Its arguments are a list of `length` expressions, or NIL. All new
        // nodes are allocated in the planner's memory context.
        unsafe {
            let call = pg_sys::copyObjectImpl((&raw const *self.expression).cast())
                .cast::<pg_sys::FuncExpr>();
            if let Some(arguments) = (*call).args.as_ref() {
                for cell in
                    core::slice::from_raw_parts_mut(arguments.elements, arguments.length as usize)
                {
                    let wrapper = pg_sys::palloc(size_of::<pg_sys::CoalesceExpr>());
                    wrapper
                        .cast::<pg_sys::CoalesceExpr>()
                        .write(pg_sys::CoalesceExpr {
                            xpr: pg_sys::Expr {
                                type_: NodeTag::T_CoalesceExpr,
                            },
                            coalescetype: pg_sys::exprType(cell.ptr_value.cast()),
                            coalescecollid: pg_sys::exprCollation(cell.ptr_value.cast()),
                            args: pg_sys::lappend(core::ptr::null_mut(), cell.ptr_value),
                            location: -1,
                        });
                    cell.ptr_value = wrapper;
                }
            }
            Datum::from(call)
        }
    }
}
