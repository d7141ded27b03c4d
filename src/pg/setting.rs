//! Reads configuration parameters, and sets them for a transaction or a call.

use crate::pg::memory::allocator;
use core::ffi::CStr;
use pgrx::pg_sys;

/// The current value of a setting. `None` if it does not exist.
pub fn value(name: &CStr) -> Option<Vec<u8>> {
    // `true` is `missing_ok`, and `false` is `restrict_privileged`.
    // SAFETY: the name is NUL-terminated. The result is null or NUL-terminated, and is copied before it can change.
    unsafe {
        let value = pg_sys::GetConfigOption(name.as_ptr(), true, false);
        (!value.is_null())
            .then(|| allocator::collect(CStr::from_ptr(value).to_bytes().iter().copied()))
    }
}

/// Whether a loaded library has defined the parameter. Returns false for a placeholder, which SET creates for an
/// unknown name.
pub fn is_defined(name: &CStr) -> bool {
    // SAFETY: the name is NUL-terminated. `true` is `missing_ok`.
    let flags = unsafe { pg_sys::GetConfigOptionFlags(name.as_ptr(), true) };
    value(name).is_some() && flags as u32 & pg_sys::GUC_CUSTOM_PLACEHOLDER == 0
}

/// Reserves a parameter prefix, so that SET rejects undefined names with that prefix.
pub fn reserve_prefix(prefix: &'static CStr) {
    // SAFETY: the text is static and NUL-terminated.
    unsafe { pg_sys::MarkGUCPrefixReserved(prefix.as_ptr()) };
}

/// Sets a parameter until the end of the transaction, like SET LOCAL.
pub fn set_local(name: &CStr, value: &CStr) {
    set(name, value, pg_sys::GucAction::GUC_ACTION_LOCAL);
}

fn set(name: &CStr, value: &CStr, action: pg_sys::GucAction::Type) {
    // SAFETY: the name and value are NUL-terminated, and the server copies the value.
    unsafe {
        pg_sys::set_config_option(
            name.as_ptr(),
            value.as_ptr(),
            pg_sys::GucContext::PGC_USERSET,
            pg_sys::GucSource::PGC_S_SESSION,
            action,
            true,  // changeVal
            0,     // elevel: the default, which is ERROR
            false, // is_reload
        );
    }
}

/// Runs `f` with `settings` applied, then restores all parameters, including any that `f` changed with SET. A trigger
/// written by another role therefore cannot change the caller's session. After an error, the abort restores the
/// parameters.
pub fn with<T>(settings: &[(&CStr, &CStr)], f: impl FnOnce() -> T) -> T {
    with_nest_level(settings, /* keep_sets */ false, f)
}

/// Like [`with`], but a SET inside `f` persists, as in a function with a SET clause.
pub fn with_set_clause<T>(settings: &[(&CStr, &CStr)], f: impl FnOnce() -> T) -> T {
    with_nest_level(settings, /* keep_sets */ true, f)
}

/// Runs `f` in a new GUC nest level with `settings` applied. With `keep_sets`, a SET inside `f` persists.
fn with_nest_level<T>(settings: &[(&CStr, &CStr)], keep_sets: bool, f: impl FnOnce() -> T) -> T {
    // SAFETY: the nest level is ended below, or by the abort of the (sub)transaction.
    let level = unsafe { pg_sys::NewGUCNestLevel() };
    for (name, value) in settings {
        set(name, value, pg_sys::GucAction::GUC_ACTION_SAVE);
    }
    let result = f();
    // SAFETY: ends the nest level begun above. `keep_sets` is `isCommit`: if false, every change is undone.
    unsafe { pg_sys::AtEOXact_GUC(keep_sets, level) };
    result
}
