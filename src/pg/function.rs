//! Calls SQL functions through the function manager.

use pgrx::pg_sys::{self, Datum, FunctionCallInfo, Oid};

/// Allocates a call frame (`fcinfo`) in the current memory context. All arguments are marked as not NULL.
///
/// # Safety
/// `info` outlives the frame, and describes a function whose parameters match `arguments` in number and type.
pub unsafe fn frame(info: *mut pg_sys::FmgrInfo, arguments: &[Datum]) -> FunctionCallInfo {
    let count = arguments.len();
    let size =
        size_of::<pg_sys::FunctionCallInfoBaseData>() + count * size_of::<pg_sys::NullableDatum>();
    // SAFETY: zeroed memory of this size is a valid frame with room for `count` arguments.
    unsafe {
        let frame = pg_sys::palloc0(size).cast::<pg_sys::FunctionCallInfoBaseData>();
        (*frame).flinfo = info;
        (*frame).nargs = count as i16;
        for (slot, argument) in (*frame).args.as_mut_slice(count).iter_mut().zip(arguments) {
            slot.value = *argument;
        }
        frame
    }
}

/// Calls the frame's function. Returns `None` for SQL NULL.
///
/// # Safety
/// The frame was created by [`frame`].
pub unsafe fn invoke(frame: FunctionCallInfo) -> Option<Datum> {
    // SAFETY: the caller guarantees a valid frame. The FFI boundary catches errors, and the closure owns nothing
    // that needs dropping.
    unsafe {
        let function = (*(*frame).flinfo).fn_addr?;
        let result = pg_sys::ffi::pg_guard_ffi_boundary(|| function(frame));
        (!(*frame).isnull).then_some(result)
    }
}

/// Calls a built-in function of the server.
///
/// # Safety
/// The function's parameters match `arguments` in number and type, and it does not read `fn_expr`.
pub unsafe fn call(function: Oid, arguments: &[Datum]) -> Option<Datum> {
    // SAFETY: the caller guarantees the signature, and `info` outlives the call.
    unsafe {
        let mut info = pg_sys::FmgrInfo::default();
        pg_sys::fmgr_info(function, &mut info);
        invoke(frame(&mut info, arguments))
    }
}
