#!/usr/bin/env bash
# Checks that lint/sources.py detects each kind of violation, and ignores comments, literals and tests.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
TREE=$WORK/tree
found() { python3 "$ROOT/tests/harness/lint/sources.py" "$TREE" "$@" | paste -sd'|' || true; }
is_clean() { succeeds python3 "$ROOT/tests/harness/lint/sources.py" "$TREE" "$@"; }
file() { # PATH: writes standard input to this file of the stub tree.
    mkdir -p "$TREE/$(dirname "$1")"
    cat >"$TREE/$1"
}
fresh() {
    rm -rf "$TREE/src" "$TREE/clients"
    echo 'mod value;' | file src/lib.rs
    file .github/ARCHITECTURE.md <<'MD'
| `whole`, `before`, `after`, `lost_guard` | Yes | |
| `hook` | No | |
MD
}

fresh
check 'a clean tree' yes "$(is_clean)"
file src/value.rs <<'RS'
// unsafe in a comment, /* unsafe */
/* unsafe
   unsafe */
const A: &str = "unsafe \" unsafe";
const B: &str = r#"unsafe " unsafe"#;
const C: &[u8] = b"unsafe"; const D: char = '"'; const E: &str = "unsafe"; fn f<'a>(x: &'a str) {} const Q: char = '\'';
RS
check 'unsafe in comments and literals' '' "$(found unsafe)"
echo 'fn f() { unsafe { g() } }' | file src/value.rs
echo 'fn f() { unsafe { g() } }' | file src/pg/a.rs
echo 'fn f() { unsafe { g() } }' | file src/store/heap/a.rs
echo 'fn f() { unsafe { g() } }' | file src/store/spi.rs
check 'unsafe outside of its rooms' 'unsafe src/store/spi.rs|unsafe src/value.rs' "$(found unsafe)"
check '  fails' no "$(is_clean unsafe)"

fresh
file src/pg/unguarded.rs <<'RS'
unsafe extern "C-unwind" {
    pub static level: c_int;
    pub fn open(at: usize) -> usize;
    /// The time by the clock.
    /// Raises no error.
    pub fn clock() -> i64;
}
RS
file src/pg/a.rs <<'RS'
/// Opens.
///
/// # Safety
/// Called
/// inside `pg_guard_ffi_boundary`.
#[inline]
pub unsafe fn inner(at: usize) -> usize {
    // SAFETY: { as said
    unsafe { if at > 0 { unguarded::open(at) } else { unguarded::open(0) } }
}
fn outer() {
    pg_sys::ffi::pg_guard_ffi_boundary(|| { let x = (unguarded::open(unguarded::level as usize)); x });
    unguarded::clock();
    // unguarded::open(1) is not called here
}
RS
check 'raw functions behind a boundary' '' "$(found boundary)"
file src/pg/b.rs <<'RS'
/// Called inside `pg_guard_ffi_boundary`, it says, and is not unsafe.
pub fn safe() { unsafe { unguarded::open(1) }; }
pub unsafe fn silent() { unsafe { unguarded::open(2) } }
fn after() { pg_guard_ffi_boundary(|| one()); unguarded::close(3) }
RS
check 'raw functions that are not' 'boundary src/pg/b.rs close|boundary src/pg/b.rs open' "$(found boundary)"
echo 'use crate::pg::unguarded::{open, clock};' | file src/pg/b.rs
check 'one that is imported' 'boundary src/pg/b.rs line 1 imports' "$(found boundary | tr '|' '\n' | sort -u | paste -sd'|')"

fresh
file src/pg/a.rs <<'RS'
#[pgrx::pg_guard]
#[allow(unused)]
pub extern "C-unwind" fn whole() { allocator::with_spare_block(|| { one(); two() }); }
unsafe extern "C-unwind" fn hook() { unguarded::next() }
RS
check 'listed entry points pass' '' "$(found entries boundary)"
file src/pg/a.rs <<'RS'
#[pg_guard]
unsafe extern "C-unwind" fn before() { one(); with_spare_block(two) }
#[pg_guard]
unsafe extern "C-unwind" fn after() { with_spare_block(one).unwrap_or_else(raise) }
RS
check 'guarded code outside with_spare_block is reported' \
    'entries src/pg/a.rs after has code outside with_spare_block|entries src/pg/a.rs before has code outside with_spare_block' \
    "$(found entries)"
echo 'extern "C" fn lost_guard() {} extern "C" fn new() {}' | file src/pg/a.rs
check 'an entry point that differs from the list is reported' \
    'entries src/pg/a.rs lost_guard is not listed|entries src/pg/a.rs new is not listed' "$(found entries)"

fresh
seq -f '// line %g' 400 | file src/value.rs
check 'a file of 400 lines' '' "$(found length)"
seq -f '// line %g' 401 | file src/value.rs
check 'a file of 401' 'length src/value.rs' "$(found length)"

fresh
file src/pg/a.rs <<'RS'
use crate::value::Value;
use super::b;
// use crate::store::Store;
#[cfg(test)]
mod tests { use crate::message::accept; }
RS
echo 'use crate::{pg::{a, b}, value, identity::Identity}; use crate::json;' | file src/store/spi.rs
echo 'use crate::message::x;' | file src/store/tests.rs
check 'imports downwards' '' "$(found imports)"
echo 'use crate::error::E;' | file src/pg/a.rs
echo 'use crate::{value::{Value, message}, attempt::{self, request}, once};' | file src/store/spi.rs
echo 'fn f() { super::super::message::call(); super::heap::message() }' | file src/store/mod.rs
echo 'fn f() { super::message::call(); }' | file src/once.rs
echo 'fn f() { super::super::attempt::x(); }' | file src/store/heap.rs
echo 'fn f() {}' | file src/elsewhere.rs
check 'imports upwards' 'imports src/elsewhere.rs is in no room|imports src/once.rs message|imports src/pg/a.rs error|imports src/store/heap.rs attempt|imports src/store/spi.rs attempt|imports src/store/spi.rs once' "$(found imports)"

fresh
echo 'use crate::store::{heap::Direct, spi, Store};' | file src/store/records.rs
echo 'use crate::store::NewRecord; // Store falls back to spi.' | file src/store/heap/a.rs
echo 'use crate::{pg::spi, store::Store}; fn cheap() {}' | file src/store/spi.rs
check 'store uses both access paths' '' "$(found paths)"
echo 'use crate::store::{layout, spi};' | file src/store/heap/a.rs
echo 'impl super::Store { fn f(&self) { self.find_by_sql() } }' | file src/store/heap/mod.rs
echo 'fn f(&self) { self.heap.close() }' | file src/store/spi.rs
echo 'use crate::store::heap::Direct;' | file src/store/spi/a.rs
check 'one access path uses the other' \
    'paths src/store/heap/a.rs spi|paths src/store/heap/mod.rs Store|paths src/store/spi.rs heap|paths src/store/spi/a.rs heap' "$(found paths)"

fresh
CRATE=clients/rust/src
echo 'mod http; pub use crate::core::once::once;' | file $CRATE/lib.rs
echo 'pub fn once() {}' | file $CRATE/core/once.rs
echo 'mod key; pub mod options; pub use key::Key;' | file $CRATE/http/mod.rs
echo 'use super::options::{self, Config}; use axum::http::{self as web}; pub(crate) struct Key;' | file $CRATE/http/key.rs
echo 'use crate::{core::{once::once}}; // super::Key' | file $CRATE/http/options.rs
echo 'use crate::http::Key;' | file $CRATE/attempt/a.rs
check "the crate's imports go downward" '' "$(found imports cycles)"
echo 'use crate::once;' | file $CRATE/http/options.rs
echo 'fn f() { crate::transaction::slot::f() }' | file $CRATE/attempt/a.rs
echo 'use crate::{core::{self, once}};' | file $CRATE/database/a.rs
check 'imports through lib.rs, of the other mode and upwards' \
    "imports $CRATE/attempt/a.rs transaction|imports $CRATE/database/a.rs core|imports $CRATE/http/options.rs lib" "$(found imports)"
echo 'fn f(key: super::key::Key) {}' | file $CRATE/http/options.rs
check 'a cycle in one room' "cycles $CRATE/http/key.rs $CRATE/http/options.rs" "$(found cycles)"
echo 'use crate::http as room; fn f(key: room::key::Key) {}' | file $CRATE/http/options.rs
check '  fails through an imported module' no "$(is_clean cycles)"
echo 'use super::Key;' | file $CRATE/http/options.rs
check '  and through a re-export' "cycles $CRATE/http/key.rs $CRATE/http/mod.rs $CRATE/http/options.rs" "$(found cycles)"
