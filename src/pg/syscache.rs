//! Reads system cache rows, and the lists and names that catalog lookups return.

use core::ffi::{c_char, CStr};
use pgrx::pg_sys::{self, Datum, ListCell, Oid, SysCacheIdentifier};

/// Reads the row that a cache has for an object, if there is one.
pub fn with_row<T>(
    cache: SysCacheIdentifier::Type,
    object: Oid,
    read: impl FnOnce(pg_sys::HeapTuple) -> T,
) -> Option<T> {
    // SAFETY: the row is held while it is read.
    unsafe {
        let row = pg_sys::SearchSysCache1(cache as i32, Datum::from(object));
        if row.is_null() {
            return None;
        }
        let found = read(row);
        pg_sys::ReleaseSysCache(row);
        Some(found)
    }
}

/// Reads a column of that row; nothing where it is NULL.
pub fn attribute<T>(
    cache: SysCacheIdentifier::Type,
    object: Oid,
    column: u32,
    read: impl FnOnce(Datum) -> T,
) -> Option<T> {
    let value = with_row(cache, object, |row| {
        let mut is_null = false;
        // SAFETY: the row is one of this cache, and has this column.
        let value =
            unsafe { pg_sys::SysCacheGetAttr(cache as i32, row, column as i16, &mut is_null) };
        (!is_null).then(|| read(value))
    });
    value.flatten()
}

/// The cells of a list, or of none.
///
/// # Safety
/// The list lives as long as its cells are read.
pub unsafe fn cells(list: *mut pg_sys::List) -> impl Iterator<Item = ListCell> {
    // SAFETY: the caller's promise; a list has as many cells as it says.
    unsafe {
        let count = if list.is_null() { 0 } else { (*list).length };
        (0..count as usize).map(move |n| *(*list).elements.add(n))
    }
}

/// # Safety
/// A NUL-terminated text, or null, which is as good as empty.
pub unsafe fn name(text: *const c_char) -> String {
    if text.is_null() {
        return String::new();
    }
    // SAFETY: the caller's promise.
    unsafe { CStr::from_ptr(text).to_string_lossy().into_owned() }
}
