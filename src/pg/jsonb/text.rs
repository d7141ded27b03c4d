//! Converts between `jsonb` values and their text, with the server's functions.

use crate::pg::memory::Memory;
use crate::pg::subtransaction;
use crate::value::{Json, VARLENA_HEADER};
use core::ffi::CStr;
use pgrx::pg_sys::{self, Datum};

/// Returns `None` if `jsonb` rejects the text, as for the character `\u0000` or for very deep nesting.
pub fn parse<'a>(memory: Memory<'a>, text: &[u8]) -> Option<Json<'a>> {
    // SAFETY: `pnstrdup` reads at most the text's length. `jsonb_in` takes one C string, and returns a `jsonb`.
    let parse = || unsafe {
        let text = pg_sys::pnstrdup(text.as_ptr().cast(), text.len());
        let parsed =
            pgrx::direct_function_call_as_datum(pg_sys::jsonb_in, &[Some(Datum::from(text))]);
        parsed.map(|datum| memory.copy_json(datum)).ok_or(())
    };
    let parsed = subtransaction::run(parse, |raised| match &raised.sqlstate()[..2] {
        "22" | "54" => Err(()),
        _ => raised.rethrow(),
    });
    parsed.ok()
}

/// Prints a value, whose size as text the caller has checked.
pub fn print<'a>(memory: Memory<'a>, json: Json<'_>) -> &'a [u8] {
    let size = (VARLENA_HEADER + json.bytes().len()) as i32;
    // SAFETY: the container follows the header, and is only read. The result is a C string in `memory`.
    memory.switch_to(|| unsafe {
        let container = json.bytes().as_ptr().cast_mut().cast();
        CStr::from_ptr(pg_sys::JsonbToCString(
            core::ptr::null_mut(),
            container,
            size,
        ))
        .to_bytes()
    })
}
