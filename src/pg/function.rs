//! Calls SQL functions through the function manager.

use pgrx::pg_sys::{self, Datum, FunctionCallInfo, Oid};

/// Allocates an `fcinfo` for a call, in the current memory context. All arguments are marked as not NULL.
///
/// # Safety
/// `flinfo` outlives the result, and describes a function whose parameters match `arguments` in number and type.
pub unsafe fn new_fcinfo(flinfo: *mut pg_sys::FmgrInfo, arguments: &[Datum]) -> FunctionCallInfo {
    let count = arguments.len();
    let size =
        size_of::<pg_sys::FunctionCallInfoBaseData>() + count * size_of::<pg_sys::NullableDatum>();
    // SAFETY: zeroed memory of this size is a valid `fcinfo` with room for `count` arguments.
    unsafe {
        let fcinfo = pg_sys::palloc0(size).cast::<pg_sys::FunctionCallInfoBaseData>();
        (*fcinfo).flinfo = flinfo;
        (*fcinfo).nargs = count as i16;
        for (slot, argument) in (*fcinfo).args.as_mut_slice(count).iter_mut().zip(arguments) {
            slot.value = *argument;
        }
        fcinfo
    }
}

/// Calls the function of `fcinfo`. Returns `None` for SQL NULL.
///
/// # Safety
/// `fcinfo` was created by [`new_fcinfo`].
pub unsafe fn invoke(fcinfo: FunctionCallInfo) -> Option<Datum> {
    // SAFETY: the caller guarantees a valid `fcinfo`. The FFI boundary catches errors, and the closure owns nothing
    // that needs dropping.
    unsafe {
        let function = (*(*fcinfo).flinfo).fn_addr?;
        let result = pg_sys::ffi::pg_guard_ffi_boundary(|| function(fcinfo));
        (!(*fcinfo).isnull).then_some(result)
    }
}

/// Calls a built-in function of the server. Returns `None` for SQL NULL.
///
/// # Safety
/// The function's parameters match `arguments` in number and type, and it does not read `fn_expr`.
pub unsafe fn call(function: Oid, arguments: &[Datum]) -> Option<Datum> {
    // SAFETY: the caller guarantees the signature, and `flinfo` outlives the call.
    unsafe {
        let mut flinfo = pg_sys::FmgrInfo::default();
        pg_sys::fmgr_info(function, &mut flinfo);
        invoke(new_fcinfo(&mut flinfo, arguments))
    }
}
