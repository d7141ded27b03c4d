//! Controls whether Citus delegates a call to the worker that stores its key.
//!
//! A delegated call commits on its own and does not see the caller's settings. Citus delegates only if the distribution
//! argument is a constant, so a planner support function can prevent delegation by wrapping the arguments in COALESCE.

use crate::pg::syscache;
use core::ffi::c_void;
use pgrx::pg_sys::{self, Datum, NodeTag, Oid};

extern "C-unwind" {
    // Declared here to obtain the C function's address, because `pg_sys` exposes only a Rust wrapper around it.
    fn ParamsErrorCallback(argument: *mut c_void);
}

/// A function call that the planner is simplifying.
pub struct PlannedCall<'a> {
    expression: &'a pg_sys::FuncExpr,
    has_parameter_values: bool,
    /// The innermost error context callback during planning, which shows where the statement comes from.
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
        // SAFETY: every request starts with its node tag, and a SupportRequestSimplify always has an `fcall`. Its
        // `root` is null or the planner's state.
        unsafe {
            ((*request).type_ == NodeTag::T_SupportRequestSimplify).then(|| PlannedCall {
                expression: &*(*request).fcall,
                has_parameter_values: (*request).root.as_ref().is_some_and(|root| {
                    root.glob
                        .as_ref()
                        .is_some_and(|global| !global.boundParams.is_null())
                }),
                error_context,
            })
        }
    }

    /// Whether the statement comes from the client, rather than from a function or trigger.
    pub fn is_top_level(&self) -> bool {
        // SPI and SQL functions push an error context callback while they plan a statement. A statement from the client
        // is planned with no callback, or with only `ParamsErrorCallback`, which a Bind message pushes.
        self.error_context.is_none_or(|context| {
            let callback = context.callback.map(|function| function as *const ());
            context.previous.is_null() && callback == Some(ParamsErrorCallback as *const ())
        })
    }

    /// Whether the plan of a top-level statement is used only once, so that the current value of a setting can be
    /// embedded in the plan. True for a simple query, and for a prepared statement that is planned with its parameter
    /// values.
    pub fn is_executed_at_once(&self) -> bool {
        // SAFETY: `ActivePortal` is a backend-local variable. It is null while a simple query is planned, but not
        // during EXECUTE.
        let is_simple_query =
            self.error_context.is_none() && unsafe { pg_sys::ActivePortal }.is_null();
        self.has_parameter_values || is_simple_query
    }

    pub fn function_name(&self) -> String {
        // SAFETY: the name is null or a NUL-terminated copy.
        unsafe { syscache::name(pg_sys::get_func_name(self.expression.funcid)) }
    }

    /// Returns the call with argument `n`, a `bigint`, replaced by `function(argument, constant)`. The function must
    /// return `bigint`, and must not be volatile, or Citus would not delegate the call.
    pub fn with_argument_through(&self, n: usize, function: Oid, constant: i32) -> Datum {
        self.with_arguments(|position, argument| {
            if position != n {
                return argument;
            }
            // SAFETY: builds new nodes in the planner's memory context. An int4 is passed by value.
            unsafe {
                let constant = pg_sys::makeConst(
                    pg_sys::INT4OID,
                    -1,
                    Oid::INVALID,
                    4,
                    constant.into(),
                    false,
                    true,
                );
                let arguments = pg_sys::lappend(
                    pg_sys::lappend(core::ptr::null_mut(), argument),
                    constant.cast(),
                );
                let form = pg_sys::CoercionForm::COERCE_EXPLICIT_CALL;
                pg_sys::makeFuncExpr(
                    function,
                    pg_sys::INT8OID,
                    arguments,
                    Oid::INVALID,
                    Oid::INVALID,
                    form,
                )
                .cast()
            }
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
        // SAFETY: the argument is an expression. The new nodes are allocated in the planner's memory context.
        self.with_arguments(|_, argument| unsafe {
            let wrapper = pg_sys::palloc(size_of::<pg_sys::CoalesceExpr>());
            wrapper
                .cast::<pg_sys::CoalesceExpr>()
                .write(pg_sys::CoalesceExpr {
                    xpr: pg_sys::Expr {
                        type_: NodeTag::T_CoalesceExpr,
                    },
                    coalescetype: pg_sys::exprType(argument.cast()),
                    coalescecollid: pg_sys::exprCollation(argument.cast()),
                    args: pg_sys::lappend(core::ptr::null_mut(), argument),
                    location: -1,
                });
            wrapper
        })
    }

    /// Returns a copy of the call, with each argument expression replaced by `replace(position, argument)`.
    fn with_arguments(&self, replace: impl Fn(usize, *mut c_void) -> *mut c_void) -> Datum {
        // SAFETY: changes only a copy of the call. Its arguments are a list of `length` expressions, or NIL.
        unsafe {
            let call = pg_sys::copyObjectImpl((&raw const *self.expression).cast())
                .cast::<pg_sys::FuncExpr>();
            if let Some(arguments) = (*call).args.as_ref() {
                let cells =
                    core::slice::from_raw_parts_mut(arguments.elements, arguments.length as usize);
                for (position, cell) in cells.iter_mut().enumerate() {
                    cell.ptr_value = replace(position, cell.ptr_value);
                }
            }
            Datum::from(call)
        }
    }
}
