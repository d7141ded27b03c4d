//! Cryptographically secure random values.

use crate::pg::errors::{self, ErrorReport};
use pgrx::pg_sys;

/// A random UUID, of version 4.
pub fn uuid() -> [u8; 16] {
    let mut uuid = [0; 16];
    // SAFETY: `pg_strong_random` writes exactly `uuid.len()` bytes, which is the size of the buffer.
    if !unsafe { pg_sys::pg_strong_random(uuid.as_mut_ptr().cast(), uuid.len()) } {
        // gen_random_uuid() raises the same message.
        errors::raise(ErrorReport::new(
            "XX000",
            "could not generate random values",
        ));
    }
    // Sets the version and variant bits of RFC 9562.
    uuid[6] = uuid[6] & 0x0F | 0x40;
    uuid[8] = uuid[8] & 0x3F | 0x80;
    uuid
}
