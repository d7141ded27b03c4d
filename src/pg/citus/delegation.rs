//! Controls whether Citus delegates a call to the worker that stores its key.
//!
//! A delegated call commits on its own and does not see the caller's settings. Citus delegates only if the distribution
//! argument is a constant, so a planner support function can prevent delegation by wrapping the arguments in COALESCE.

use crate::pg::planner::PlannedCall;
use core::ffi::c_void;
use pgrx::pg_sys::{self, Datum, NodeTag, Oid};

unsafe extern "C-unwind" {
    // Declared here to obtain the C function's address, because `pg_sys` exposes only a Rust wrapper around it.
    fn ParamsErrorCallback(argument: *mut c_void);
}

impl PlannedCall<'_> {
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
    pub fn is_one_shot_plan(&self) -> bool {
        // A Bind message pushes an error context callback, and EXECUTE has a portal. A simple query has neither yet.
        // SAFETY: `ActivePortal` is a backend-local variable.
        let is_simple_query =
            self.error_context.is_none() && unsafe { pg_sys::ActivePortal }.is_null();
        // SAFETY: `glob` is null or the planner's global state.
        let global = self.root.and_then(|root| unsafe { root.glob.as_ref() });
        is_simple_query || global.is_some_and(|global| !global.boundParams.is_null())
    }

    /// Returns the call with argument `n`, a `bigint`, replaced by `function(argument, constant)`. The function must
    /// return `bigint`, and must not be volatile, or Citus would not delegate the call.
    pub fn wrap_argument(&self, n: usize, function: Oid, constant: i32) -> Datum {
        self.map_arguments(|position, argument| {
            if position != n {
                return argument;
            }
            // SAFETY: builds new nodes in the planner's context. Integers have no collation, and an int4 is by value.
            unsafe {
                let constant = pg_sys::makeConst(
                    pg_sys::INT4OID,
                    -1,           // consttypmod
                    Oid::INVALID, // constcollid
                    4,            // constlen
                    constant.into(),
                    false, // constisnull
                    true,  // constbyval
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

    /// Whether the first argument, the scope by which records are distributed, is a NULL constant. Such a call must not
    /// be delegated: Citus 14.0.1 hashes a `text` argument without checking for NULL, and crashes the server.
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

    /// Returns the call with each argument wrapped in COALESCE, which Citus does not delegate.
    pub fn without_delegation(&self) -> Datum {
        // SAFETY: the argument is an expression. The new nodes are allocated in the planner's memory context.
        self.map_arguments(|_, argument| unsafe {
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
    fn map_arguments(&self, replace: impl Fn(usize, *mut c_void) -> *mut c_void) -> Datum {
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
