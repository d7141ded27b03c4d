//! Keeps pgrx's copy of an error from restarting the server when memory is short.
//!
//! pgrx copies each error that it catches into a new memory context. If either step fails, pgrx catches that error in the
//! same way, until the error stack overflows. An error context callback cannot always prevent that, because a rethrown
//! error calls none. So the linker redirects this library's calls to the functions below (`scripts/build.rs`). The
//! linker of macOS has no such option.

use crate::pg::memory::{CONTEXT_NAME, allocator};
use core::ffi::c_char;
use core::ptr::{null_mut, replace};
use pgrx::pg_sys::{self, ErrorData, MemoryContext};

unsafe extern "C-unwind" {
    fn __real_CopyErrorData() -> *mut ErrorData;
    fn __real_AllocSetContextCreateInternal(
        parent: MemoryContext,
        name: *const c_char,
        min_size: usize,
        first_block: usize,
        max_block: usize,
    ) -> MemoryContext;
}

/// Replaces `CopyErrorData`.
#[unsafe(no_mangle)]
unsafe extern "C-unwind" fn __wrap_CopyErrorData() -> *mut ErrorData {
    // SAFETY: the caller is catching an error, as `CopyErrorData` requires.
    or_end_session(|| unsafe { __real_CopyErrorData() })
}

/// Replaces `AllocSetContextCreateInternal`. Any context but that of [`super::temporary`] is pgrx's.
#[unsafe(no_mangle)]
unsafe extern "C-unwind" fn __wrap_AllocSetContextCreateInternal(
    parent: MemoryContext,
    name: *const c_char,
    min_size: usize,
    first_block: usize,
    max_block: usize,
) -> MemoryContext {
    // SAFETY: the arguments are those of the caller, unchanged.
    let create = || unsafe {
        __real_AllocSetContextCreateInternal(parent, name, min_size, first_block, max_block)
    };
    if name == CONTEXT_NAME.as_ptr() {
        create()
    } else {
        or_end_session(create)
    }
}

/// Runs `allocate`, with the spare block freed if memory is short. Ends the session with FATAL 53200 if it still fails.
fn or_end_session<T>(allocate: impl FnOnce() -> T) -> T {
    allocator::free_spare_block_if_needed();
    // SAFETY: without an exception stack, the server promotes an ERROR to FATAL, so the call either returns or exits the
    // process.
    unsafe {
        let exceptions = replace(&raw mut pg_sys::PG_exception_stack, null_mut());
        let contexts = replace(&raw mut pg_sys::error_context_stack, null_mut());
        let allocated = allocate();
        pg_sys::PG_exception_stack = exceptions;
        pg_sys::error_context_stack = contexts;
        allocated
    }
}
