//! Allocates the shared memory, in the way that the PostgreSQL version supports.

pub use version::{attach, reserve};

use core::ffi::CStr;
use core::sync::atomic::AtomicU64;
use pgrx::pg_sys;

/// The number of 64-bit words in the array, which takes 384 KiB.
const WORD_COUNT: usize = 48 * 1024;

pub type Words = [AtomicU64; WORD_COUNT];

/// The name of the shared memory segment. Change the name whenever the segment's layout changes, because sessions that
/// loaded an older version of the library can still be attached.
const NAME: &CStr = c"idempotency counters 2";

/// Since PostgreSQL 17 any session can attach to a named dynamic shared memory segment.
#[cfg(not(any(feature = "pg15", feature = "pg16")))]
mod version {
    use super::*;
    use crate::pg::subtransaction;

    /// Does nothing, because the segment is created on first use.
    pub fn reserve() {}

    /// Returns the array, or the reason why it is unavailable. The first session to attach creates the segment, and
    /// gets an error if there is not enough memory. A subtransaction catches that error, so that the call succeeds.
    pub fn attach() -> Result<&'static Words, &'static str> {
        subtransaction::run(
            || {
                // SAFETY: the name is NUL-terminated, and `prepare` zeroes the segment. It is aligned, stays mapped for
                // the life of the backend, and is accessed only through atomics.
                unsafe {
                    let mut found = false;
                    let (name, size) = (NAME.as_ptr(), size_of::<Words>());
                    let memory = pg_sys::GetNamedDSMSegment(
                        name,
                        size,
                        Some(prepare),
                        &mut found,
                        #[cfg(not(any(feature = "pg17", feature = "pg18")))]
                        core::ptr::null_mut(),
                    );
                    Ok(&*memory.cast::<Words>().cast_const())
                }
            },
            |raised| {
                if raised.is_cancel() {
                    raised.rethrow()
                }
                Err("no shared memory was available for the counters")
            },
        )
    }

    /// Zeroes a new segment. Needs no `#[pg_guard]`, because it neither calls PostgreSQL nor panics.
    unsafe extern "C-unwind" fn prepare(
        memory: *mut core::ffi::c_void,
        #[cfg(not(any(feature = "pg17", feature = "pg18")))] _argument: *mut core::ffi::c_void,
    ) {
        // SAFETY: GetNamedDSMSegment passes a new segment of `size_of::<Words>()` bytes.
        unsafe { core::ptr::write_bytes(memory.cast::<Words>(), 0, 1) };
    }
}

/// Before PostgreSQL 17 a preloaded library must reserve the memory at server start.
#[cfg(any(feature = "pg15", feature = "pg16"))]
mod version {
    use super::*;
    use crate::pg::memory::allocator;
    use core::cell::Cell;
    use core::sync::atomic::{AtomicPtr, Ordering};

    /// The address of the shared array. The postmaster sets it, and every backend inherits it.
    static MEMORY: AtomicPtr<Words> = AtomicPtr::new(core::ptr::null_mut());

    type ShmemHook = Option<unsafe extern "C-unwind" fn()>;

    thread_local! {
        /// The previous `shmem_request_hook` and `shmem_startup_hook`.
        static PREVIOUS_HOOKS: Cell<(ShmemHook, ShmemHook)> = const { Cell::new((None, None)) };
    }

    /// Installs the hooks that allocate the array, if the library is being preloaded.
    pub fn reserve() {
        // SAFETY: sets variables of the single-threaded postmaster. The hooks live as long as the library, which is
        // never unloaded.
        unsafe {
            if pg_sys::process_shared_preload_libraries_in_progress {
                PREVIOUS_HOOKS.set((pg_sys::shmem_request_hook, pg_sys::shmem_startup_hook));
                pg_sys::shmem_request_hook = Some(request);
                pg_sys::shmem_startup_hook = Some(start);
            }
        }
    }

    /// The `shmem_request_hook`, which reserves room for the array.
    #[pgrx::pg_guard]
    unsafe extern "C-unwind" fn request() {
        allocator::with_spare_block(|| {
            // SAFETY: this hook may call the previous one, and may request memory.
            unsafe {
                if let Some(previous_hook) = PREVIOUS_HOOKS.get().0 {
                    previous_hook();
                }
                pg_sys::RequestAddinShmemSpace(size_of::<Words>());
            }
        });
    }

    /// The `shmem_startup_hook`, which allocates and zeroes the array.
    #[pgrx::pg_guard]
    unsafe extern "C-unwind" fn start() {
        allocator::with_spare_block(|| {
            // SAFETY: the postmaster calls this after creating shared memory, at startup and after a crash, when no
            // backend is running.
            unsafe {
                if let Some(previous_hook) = PREVIOUS_HOOKS.get().1 {
                    previous_hook();
                }
                let mut found = false;
                let memory = pg_sys::ShmemInitStruct(NAME.as_ptr(), size_of::<Words>(), &mut found);
                if !found {
                    core::ptr::write_bytes(memory.cast::<Words>(), 0, 1);
                }
                MEMORY.store(memory.cast(), Ordering::Relaxed);
            }
        });
    }

    /// Returns the array, or the reason why it is unavailable.
    pub fn attach() -> Result<&'static Words, &'static str> {
        // SAFETY: the pointer is null, or points to shared memory that lives as long as the server and is modified only
        // through atomics.
        unsafe { MEMORY.load(Ordering::Relaxed).as_ref() }.ok_or(
            "before PostgreSQL 17 the library must be in shared_preload_libraries for calls to be counted",
        )
    }
}
