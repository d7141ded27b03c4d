//! Exports functions of the library to PostgreSQL.

/// An exported function: its C symbol and the types of its arguments.
#[cfg(any(test, feature = "pg_test"))]
pub struct Signature {
    pub symbol: &'static str,
    pub arguments: &'static [pgrx::pg_sys::Oid],
}

/// Exports functions to PostgreSQL under their C symbols: `symbol(argument types) = body`. The body gets the call and
/// each argument as an `Option`, which is `None` for NULL.
///
/// This replaces `#[pg_extern]`, because one library must serve the install scripts of all releases under fixed
/// symbols. pgrx also lacks `regprocedure`, and resolves composite types through the caller's `search_path`.
macro_rules! sql_functions {
    ($($symbol:ident($($argument:ident),*) = $body:path;)*) => {
        $(#[allow(unsafe_code)]
        const _: () = {
            #[unsafe(export_name = concat!("pg_finfo_", stringify!($symbol)))]
            extern "C" fn info() -> &'static pgrx::pg_sys::Pg_finfo_record {
                const VERSION_1: pgrx::pg_sys::Pg_finfo_record =
                    pgrx::pg_sys::Pg_finfo_record { api_version: 1 };
                &VERSION_1
            }

            #[unsafe(export_name = stringify!($symbol))]
            extern "C-unwind" fn sql_function(
                fcinfo: pgrx::pg_sys::FunctionCallInfo,
            ) -> pgrx::pg_sys::Datum {
                // The guard needs memory to copy an error, so allocate the spare block before entering it.
                // SAFETY: the server calls this function, which has no guard and owns nothing that needs dropping.
                unsafe { $crate::pg::memory::allocator::require_spare_block() };
                sql_function_guarded(fcinfo)
            }

            #[pgrx::pg_guard]
            extern "C-unwind" fn sql_function_guarded(
                fcinfo: pgrx::pg_sys::FunctionCallInfo,
            ) -> pgrx::pg_sys::Datum {
                // SAFETY: PostgreSQL uses the version-1 calling convention, which `info` above declares.
                $crate::pg::memory::allocator::with_spare_block(|| unsafe {
                    $crate::pg::call::dispatch(fcinfo, |call| {
                        let mut _positions = 0..;
                        $body(call $(, $crate::pg::call::argument::$argument::read(call, &mut _positions))*)
                    })
                })
            }
        };)*

        #[cfg(any(test, feature = "pg_test"))]
        pub const SIGNATURES: &[$crate::pg::sql_function::Signature] = &[$(
            $crate::pg::sql_function::Signature {
                symbol: stringify!($symbol),
                arguments: &[$($crate::pg::call::argument::$argument::TYPE),*],
            },
        )*];
    };
}
