//! Keeps pgrx's copy of an error from restarting the server when memory is short.
//!
//! pgrx calls `CopyErrorData` before it has restored the server's exception and context stacks. If the copy fails, the
//! server therefore uses stack frames that no longer exist, or pgrx retries until the error stack overflows. An error
//! context callback cannot always prevent that, because a rethrown error calls none. So the linker redirects this
//! library's calls to the function below (`scripts/build.rs`). The linker of macOS has no such option.

use crate::pg::memory::allocator;
use core::ptr::{null_mut, replace};
use pgrx::pg_sys::{self, ErrorData};

unsafe extern "C-unwind" {
    fn __real_CopyErrorData() -> *mut ErrorData;
}

/// Replaces `CopyErrorData`. Copies the current error, or ends the session with FATAL 53200 if memory runs out.
#[unsafe(no_mangle)]
unsafe extern "C-unwind" fn __wrap_CopyErrorData() -> *mut ErrorData {
    allocator::free_spare_block_if_needed();
    // SAFETY: the caller is catching an error, as `CopyErrorData` requires. Without an exception stack, the server
    // promotes an ERROR to FATAL, so the call either returns or exits the process.
    unsafe {
        let exceptions = replace(&raw mut pg_sys::PG_exception_stack, null_mut());
        let contexts = replace(&raw mut pg_sys::error_context_stack, null_mut());
        let copy = __real_CopyErrorData();
        pg_sys::PG_exception_stack = exceptions;
        pg_sys::error_context_stack = contexts;
        copy
    }
}
