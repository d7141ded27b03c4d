//! Adds a call's scope, operation and request key to the CONTEXT of its errors, so that the caller can tell which
//! row of a set-based statement has failed.

use crate::limits::MAX_SHOWN_CHARACTERS;
use crate::value::{Value, write_uuid};
use core::cell::Cell;
use core::ffi::{c_char, c_int, c_void};
use pgrx::pg_sys;
use std::io::{self, Cursor, Write};

/// The scope, operation and request key that a call received, before validation; `None` for a call without a key.
pub type Subject<'a> = Cell<Option<[Value<'a>; 3]>>;

/// Room for three values whose characters are all escaped as surrogate pairs, and for the text around them.
const LINE_BYTES: usize = 3 * 12 * MAX_SHOWN_CHARACTERS + 100;

// These functions are declared without pgrx's guard, because the guard allocates memory.
unsafe extern "C-unwind" {
    fn set_errcontext_domain(domain: *const c_char) -> c_int;
    fn errcontext_msg(format: *const c_char, ...) -> c_int;
}

/// Runs `body`, and adds the scope, operation and key in `subject` to the CONTEXT of its errors and messages.
pub fn with_subject<T>(subject: &Subject<'_>, body: impl FnOnce() -> T) -> T {
    /// The error context callback. Adds a line with the subject's scope, operation and request key, if they are set.
    unsafe extern "C-unwind" fn add_context_line(subject: *mut c_void) {
        // SAFETY: `with_subject` passed a reference that it holds for as long as the callback is registered.
        let Some(identity) = unsafe { &*subject.cast::<Subject<'_>>() }.get() else {
            return;
        };
        // The line is built on the stack, because the error may be that memory has run out.
        let mut line = Cursor::new([0; LINE_BYTES]);
        if write_line(&mut line, identity).is_ok() {
            let length = line.position() as c_int;
            // SAFETY: context callbacks run while a report is on the error stack, and the line has `length` bytes.
            unsafe {
                set_errcontext_domain(core::ptr::null());
                errcontext_msg(c"%.*s".as_ptr(), length, line.get_ref().as_ptr());
            }
        }
    }
    let argument = core::ptr::from_ref(subject).cast_mut().cast();
    with_callback(add_context_line, argument, body)
}

/// Runs `body` with an error context callback, which the server calls with `argument` for each error and message.
pub(super) fn with_callback<T>(
    on_report: unsafe extern "C-unwind" fn(*mut c_void),
    argument: *mut c_void,
    body: impl FnOnce() -> T,
) -> T {
    struct RestoreCallbacks(*mut pg_sys::ErrorContextCallback);
    impl Drop for RestoreCallbacks {
        fn drop(&mut self) {
            // SAFETY: the saved callback belongs to a caller, whose frame is still active.
            unsafe { pg_sys::error_context_stack = self.0 };
        }
    }
    let mut callback = pg_sys::ErrorContextCallback {
        // SAFETY: reads a backend-local variable.
        previous: unsafe { pg_sys::error_context_stack },
        callback: Some(on_report),
        arg: argument,
    };
    let _restore = RestoreCallbacks(callback.previous);
    // SAFETY: `_restore` unlinks `callback` before `callback` goes out of scope, also during unwinding.
    unsafe { pg_sys::error_context_stack = &raw mut callback };
    body()
}

/// Writes the scope, operation and request key as a context line, like the SQL edition's `idempotency_key_error()`.
fn write_line(line: &mut impl Write, identity: [Value<'_>; 3]) -> io::Result<()> {
    let labels = ["idempotency scope ", ", operation ", ", key "];
    for (label, value) in labels.into_iter().zip(identity) {
        line.write_all(label.as_bytes())?;
        match value {
            Value::Text(text) => write_text(line, text.bytes())?,
            Value::Bigint(number) => write!(line, "\"{number}\"")?,
            Value::Uuid(uuid) => {
                line.write_all(b"\"")?;
                write_uuid(uuid, line);
                line.write_all(b"\"")?;
            }
            _ => line.write_all(b"null")?,
        }
    }
    Ok(())
}

/// Writes the first characters of `text` as a JSON string, followed by `...` if there are more. Only printable ASCII is
/// written, because a line break could forge a log line, and the client's encoding may lack other characters.
fn write_text(line: &mut impl Write, text: &[u8]) -> io::Result<()> {
    // A character takes at most four bytes. If the prefix ends inside a character, that fragment is dropped.
    let bytes = &text[..text.len().min(4 * MAX_SHOWN_CHARACTERS)];
    let prefix = bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid());
    let first_omitted = prefix.char_indices().nth(MAX_SHOWN_CHARACTERS);
    let shown = first_omitted.map_or(prefix, |(end, _)| &prefix[..end]);
    line.write_all(b"\"")?;
    for unit in shown.encode_utf16() {
        match u8::try_from(unit) {
            Ok(special @ (b'"' | b'\\')) => line.write_all(&[b'\\', special])?,
            Ok(printable @ b' '..=b'~') => line.write_all(&[printable])?,
            _ => write!(line, "\\u{unit:04x}")?,
        }
    }
    line.write_all(b"\"")?;
    if shown.len() < text.len() {
        line.write_all(b"...")?;
    }
    Ok(())
}
