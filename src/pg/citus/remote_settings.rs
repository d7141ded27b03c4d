//! Handles the settings that affect statements on other nodes: commit durability, timeouts and date format.

use crate::pg::citus::metadata::is_installed;
use crate::pg::citus::transaction::atomically;
use crate::pg::errors::{self, RaisedError};
use crate::pg::spi::Connection;
use crate::pg::{setting, shmem};
use core::time::Duration;
use pgrx::pg_sys;
use std::ffi::CString;

/// The lowest `lock_timeout` that this module sets on other nodes, in milliseconds. `lock_timeout` also applies to
/// brief internal locks, such as the relation extension lock, so with a lower value a call could time out although no
/// transaction holds its key.
const MIN_LOCK_TIMEOUT_MS: u128 = 100;

/// Makes the other nodes commit with `synchronous_commit` at `on`, or at `remote_apply` if this session uses that. Does
/// nothing without Citus.
pub fn force_synchronous_commit() {
    if is_installed() {
        let level = match setting::value(c"synchronous_commit").as_deref() {
            Some(b"remote_apply") => "remote_apply",
            _ => "on",
        };
        set_remotely("synchronous_commit", level);
    }
}

/// Runs `f` with `limit` as the lock timeout of the other nodes. On a timeout, returns the error `timed_out()`, which
/// the caller must raise because nothing has been rolled back. Without Citus, `f` runs without a timeout.
pub fn limit_remote_waits<T, E>(
    limit: Duration,
    f: impl FnOnce() -> Result<T, E>,
    timed_out: impl Fn() -> E,
) -> Result<T, E> {
    if !is_installed() {
        return f();
    }
    let mut timeout = limit
        .as_millis()
        .clamp(MIN_LOCK_TIMEOUT_MS, i32::MAX as u128) as i32;
    let mut value_to_restore = "DEFAULT".to_owned();
    // SAFETY: reads a backend-local variable.
    let session_timeout = unsafe { pg_sys::LockTimeout };
    if session_timeout > 0 {
        timeout = timeout.min(session_timeout);
        value_to_restore = session_timeout.to_string();
    }
    // If the session's `lock_timeout` is shorter than `limit`, it expires first. Its error is then raised unchanged
    // instead of as `timed_out()`, as it would be without Citus.
    let limit_expires_first = session_timeout <= 0 || limit.as_millis() <= session_timeout as u128;
    // `timed_out` increments a counter in shared memory. Attaching to that memory starts a subtransaction, which is
    // fatal after a remote statement has failed, so attach before running `f`. If attaching fails, a remote timeout is
    // raised unchanged instead of as `timed_out()`.
    let may_translate = limit_expires_first && shmem::words().is_ok();
    set_remotely("lock_timeout", &timeout.to_string());
    let result = errors::map_pg_error(f, |error| {
        (may_translate && is_remote_timeout(error)).then(&timed_out)
    })?;
    set_remotely("lock_timeout", &value_to_restore);
    Ok(result)
}

pub fn has_lock_timeout() -> bool {
    // SAFETY: reads a backend-local variable.
    unsafe { pg_sys::LockTimeout > 0 }
}

fn is_remote_timeout(error: &RaisedError) -> bool {
    // Citus rethrows the errors of other nodes from its C function ReportResultError.
    error.sqlstate() == "55P03" && error.is_raised_in("ReportResultError")
}

/// Sets a parameter on the other Citus nodes until the transaction ends, including nodes that the transaction first
/// contacts later. The value on this node does not change.
fn set_remotely(name: &str, value: &str) {
    let command = CString::new(format!("SET LOCAL {name} TO {value}")).unwrap_or_default();
    setting::with(&[(c"citus.propagate_set_commands", c"local")], || {
        // Citus propagates a SET to other nodes only if the SET runs inside two nested `ExecutorRun` calls. The SQL
        // call of the extension's function provides the first. SET itself does not use the executor, so `atomically`
        // adds the second.
        atomically(|| {
            let _connection = Connection::open();
            // SAFETY: SPI is connected, and the command is NUL-terminated.
            unsafe { pg_sys::SPI_execute(command.as_ptr(), false, 0) };
        });
    });
}

/// Runs `f` with settings under which other nodes read timestamps correctly. Citus sends timestamps as text, in the
/// session's `DateStyle` and `TimeZone`. The style is set to ISO. The time zone is set to UTC only if the server cannot
/// read its offset, because triggers may depend on the time zone.
pub fn with_portable_timestamps<T>(f: impl FnOnce() -> T) -> T {
    let iso = (c"DateStyle", c"ISO");
    // SAFETY: reads a backend-local variable.
    let is_iso = unsafe { pg_sys::DateStyle } as u32 == pg_sys::USE_ISO_DATES;
    if has_unreadable_offset() && is_installed() {
        setting::with_set_clause(&[iso, (c"TimeZone", c"UTC")], f)
    } else if !is_iso && is_installed() {
        setting::with_set_clause(&[iso], f)
    } else {
        f()
    }
}

/// Whether the session's time zone is 16 hours or more from UTC, in summer or in winter. The server prints such an
/// offset, but rejects or misreads it as input.
fn has_unreadable_offset() -> bool {
    // Any date will do: only a POSIX time zone can have such an offset, and its rules are the same in every year.
    const ANY_TIME: pg_sys::pg_time_t = 1_800_000_000;
    // The UTC offsets in seconds, before and after the next daylight saving transition. The other outputs are unused.
    let (mut offset_before, mut offset_after) = (0, 0);
    // SAFETY: the session always has a time zone, and the other pointers are valid during the call.
    unsafe {
        let zone = pg_sys::session_timezone;
        pg_sys::pg_next_dst_boundary(
            &ANY_TIME,
            &mut offset_before,
            &mut 0,
            &mut 0,
            &mut offset_after,
            &mut 0,
            zone,
        );
    }
    offset_before.abs().max(offset_after.abs()) >= 16 * 3600
}
