//! Allocates the shared memory, in the way that the PostgreSQL version supports.

pub use version::{attach, reserve};

use core::ffi::CStr;
use core::sync::atomic::AtomicU64;
use pgrx::pg_sys;

/// How many numbers there are: 384 KiB.
pub const WORDS: usize = 48 * 1024;

/// The numbers.
pub type Words = [AtomicU64; WORDS];

/// Changes with the meaning of the numbers: two versions of the library may run side by side until
/// the last old session has ended.
const NAME: &CStr = c"idempotency counters 1";

/// Here any session may ask for a piece of memory by its name.
#[cfg(not(any(feature = "pg15", feature = "pg16")))]
mod version {
    use super::*;
    use crate::pg::subtransaction;

    pub fn reserve() {}

    pub fn attach() -> Result<&'static Words, &'static str> {
        // The first session makes the memory, which may fail for want of it.
        subtransaction::run(
            || {
                // SAFETY: the name is NUL-terminated; `prepare` fills what was asked for. The memory
                // is never given back, lies where it can hold a number, and is only changed through
                // atomics.
                unsafe {
                    let mut found = false;
                    let (name, size) = (NAME.as_ptr(), size_of::<Words>());
                    let memory = pg_sys::GetNamedDSMSegment(name, size, Some(prepare), &mut found);
                    Ok(&*memory.cast::<Words>().cast_const())
                }
            },
            |raised| {
                if raised.is_cancel() {
                    raised.throw_again()
                }
                Err("the server had no shared memory left when this session asked for it")
            },
        )
    }

    // Calls nothing of Postgres's and does not panic, so that it needs no guard.
    unsafe extern "C-unwind" fn prepare(memory: *mut core::ffi::c_void) {
        // SAFETY: the server calls this once, with memory of the size that was asked for.
        unsafe { core::ptr::write_bytes(memory.cast::<Words>(), 0, 1) };
    }
}

/// Here it has to be reserved while the server starts, by a library that is loaded by then.
#[cfg(any(feature = "pg15", feature = "pg16"))]
mod version {
    use super::*;
    use core::cell::Cell;
    use core::sync::atomic::{AtomicPtr, Ordering};

    /// Set in the server's first process, from which every session is forked.
    static MEMORY: AtomicPtr<Words> = AtomicPtr::new(core::ptr::null_mut());

    type ShmemHook = Option<unsafe extern "C-unwind" fn()>;

    thread_local! {
        /// What others have asked to be called for: when memory is requested, and when it is there.
        static OTHERS: Cell<(ShmemHook, ShmemHook)> = const { Cell::new((None, None)) };
    }

    pub fn reserve() {
        // SAFETY: variables of the server's first process, which runs nothing else by now. The hooks
        // live as long as the library, which is never unloaded.
        unsafe {
            if pg_sys::process_shared_preload_libraries_in_progress {
                OTHERS.set((pg_sys::shmem_request_hook, pg_sys::shmem_startup_hook));
                pg_sys::shmem_request_hook = Some(request);
                pg_sys::shmem_startup_hook = Some(start);
            }
        }
    }

    #[pgrx::pg_guard]
    unsafe extern "C-unwind" fn request() {
        // SAFETY: the server calls this where memory may be asked for, and so the others.
        unsafe {
            if let Some(other) = OTHERS.get().0 {
                other();
            }
            pg_sys::RequestAddinShmemSpace(size_of::<Words>());
        }
    }

    #[pgrx::pg_guard]
    unsafe extern "C-unwind" fn start() {
        // SAFETY: the server calls this in its first process, after it has made the memory, and again
        // after a crash, when the memory is new.
        unsafe {
            if let Some(other) = OTHERS.get().1 {
                other();
            }
            let mut found = false;
            let memory = pg_sys::ShmemInitStruct(NAME.as_ptr(), size_of::<Words>(), &mut found);
            if !found {
                core::ptr::write_bytes(memory.cast::<Words>(), 0, 1);
            }
            MEMORY.store(memory.cast(), Ordering::Relaxed);
        }
    }

    pub fn attach() -> Result<&'static Words, &'static str> {
        // SAFETY: null, or memory that stays as long as the server runs and is only changed through
        // atomics.
        unsafe { MEMORY.load(Ordering::Relaxed).as_ref() }.ok_or(
            "before PostgreSQL 17 the library must be in shared_preload_libraries for calls to be counted",
        )
    }
}
