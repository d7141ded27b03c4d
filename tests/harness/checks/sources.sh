#!/usr/bin/env bash
# Checks that lint/sources.py detects each kind of violation, and ignores comments, literals and tests.
. tests/harness/checks/helpers.sh
# WORK is a stub project.
cd "$WORK" || exit
# lint [RULE...]: prints each violation as "RULE FILE DETAIL", and fails if there is any.
lint() { python3 "$ROOT/tests/harness/lint/sources.py" "$WORK" "$@"; }
reset_sources() {
    rm -rf "$WORK"/{src,clients}
    echo 'mod value;' | save src/lib.rs
}
# The list of entry points says whether each has pg_guard.
save .github/ARCHITECTURE.md <<'MD'
| `whole`, `before`, `after`, `lost_guard` | Yes | |
| `hook` | No | |
MD

reset_sources
check 'a clean tree passes' '' "$(lint)"

# Only src/pg and src/store/heap may use unsafe.
save src/value.rs <<'RS'
// unsafe in a comment, /* unsafe */
/* unsafe
   unsafe */
const A: &str = "unsafe \" unsafe";
const B: &str = r#"unsafe " unsafe"#;
const C: &[u8] = b"unsafe"; const D: char = '"'; const E: &str = "unsafe"; fn f<'a>(x: &'a str) {} const Q: char = '\'';
RS
check 'unsafe in comments and literals is ignored' '' "$(lint unsafe)"

for file in src/{value,pg/a,store/heap/a,store/spi}.rs; do echo 'fn f() { unsafe { g() } }' | save "$file"; done
check 'unsafe is reported only where it is forbidden' \
'unsafe src/store/spi.rs
unsafe src/value.rs' "$(fails lint unsafe)"
check 'a violation fails the lint' no "$(succeeds lint unsafe)"

# A function of pg::unguarded may be called inside pg_guard_ffi_boundary, or in an unsafe function whose documentation
# requires that boundary. A function that is documented to raise no error may be called anywhere.
reset_sources
save src/pg/unguarded.rs <<'RS'
unsafe extern "C-unwind" {
    pub static level: c_int;
    pub fn open(at: usize) -> usize;
    /// The time by the clock.
    /// Raises no error.
    pub fn clock() -> i64;
}
RS
save src/pg/a.rs <<'RS'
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
check 'calls inside a boundary pass' '' "$(lint boundary)"

save src/pg/b.rs <<'RS'
/// Called inside `pg_guard_ffi_boundary`, it says, and is not unsafe.
pub fn safe() { unsafe { unguarded::open(1) }; }
pub unsafe fn silent() { unsafe { unguarded::open(2) } }
fn after() { pg_guard_ffi_boundary(|| one()); unguarded::close(3) }
RS
check 'calls outside a boundary are reported' \
'boundary src/pg/b.rs close
boundary src/pg/b.rs open' "$(fails lint boundary)"

echo 'use crate::pg::unguarded::{open, clock};' | save src/pg/b.rs
check 'importing an unguarded function is reported' 'boundary src/pg/b.rs line 1 imports' "$(fails lint boundary)"

# Every extern function must be in the list of entry points. With pg_guard, its whole body must be in with_spare_block.
reset_sources
save src/pg/a.rs <<'RS'
#[pgrx::pg_guard]
#[allow(unused)]
pub extern "C-unwind" fn whole() { allocator::with_spare_block(|| { one(); two() }); }
unsafe extern "C-unwind" fn hook() { unguarded::next() }
RS
check 'listed entry points pass' '' "$(lint entries boundary)"

save src/pg/a.rs <<'RS'
#[pg_guard]
unsafe extern "C-unwind" fn before() { one(); with_spare_block(two) }
#[pg_guard]
unsafe extern "C-unwind" fn after() { with_spare_block(one).unwrap_or_else(raise) }
RS
check 'guarded code outside with_spare_block is reported' \
'entries src/pg/a.rs after has code outside with_spare_block
entries src/pg/a.rs before has code outside with_spare_block' "$(fails lint entries)"

echo 'extern "C" fn lost_guard() {} extern "C" fn new() {}' | save src/pg/a.rs
check 'an entry point that differs from the list is reported' \
'entries src/pg/a.rs lost_guard is not listed
entries src/pg/a.rs new is not listed' "$(fails lint entries)"

reset_sources
seq -f '// line %g' 400 | save src/value.rs
check 'a file of 400 lines passes' '' "$(lint length)"
seq -f '// line %g' 401 | save src/value.rs
check 'a file of 401 lines is reported' 'length src/value.rs' "$(fails lint length)"

# The top-level modules, which the lint calls rooms, form layers. Except in tests, a module imports only lower layers.
reset_sources
save src/pg/a.rs <<'RS'
use crate::value::Value;
use super::b;
// use crate::store::Store;
#[cfg(test)]
mod tests { use crate::message::accept; }
RS
echo 'use crate::{pg::{a, b}, value, identity::Identity}; use crate::json;' | save src/store/spi.rs
echo 'use crate::message::x;' | save src/store/tests.rs
check 'downward imports pass' '' "$(lint imports)"

echo 'use crate::error::E;' | save src/pg/a.rs
echo 'use crate::{value::{Value, message}, attempt::{self, request}, once};' | save src/store/spi.rs
echo 'fn f() { super::super::message::call(); super::heap::message() }' | save src/store/mod.rs
echo 'fn f() { super::message::call(); }' | save src/once.rs
echo 'fn f() { super::super::attempt::x(); }' | save src/store/heap.rs
echo 'fn f() {}' | save src/elsewhere.rs
check 'upward imports and an unknown module are reported' \
'imports src/elsewhere.rs is in no room
imports src/once.rs message
imports src/pg/a.rs error
imports src/store/heap.rs attempt
imports src/store/spi.rs attempt
imports src/store/spi.rs once' "$(fails lint imports)"

# The access paths store/heap and store/spi must not use each other, directly or through Store.
reset_sources
echo 'use crate::store::{heap::Direct, spi, Store};' | save src/store/records.rs
echo 'use crate::store::NewRecord; // Store falls back to spi.' | save src/store/heap/a.rs
echo 'use crate::{pg::spi, store::Store}; fn cheap() {}' | save src/store/spi.rs
check 'store may use both access paths' '' "$(lint paths)"

echo 'use crate::store::{layout, spi};' | save src/store/heap/a.rs
echo 'impl super::Store { fn f(&self) { self.find_by_sql() } }' | save src/store/heap/mod.rs
echo 'fn f(&self) { self.heap.close() }' | save src/store/spi.rs
echo 'use crate::store::heap::Direct;' | save src/store/spi/a.rs
check 'an access path that uses the other is reported' \
'paths src/store/heap/a.rs spi
paths src/store/heap/mod.rs Store
paths src/store/spi.rs heap
paths src/store/spi/a.rs heap' "$(fails lint paths)"

# The Rust client has layers too, with lib.rs at the top, and attempt and transaction in one layer. It allows no cycles.
reset_sources
CRATE=clients/rust/src
echo 'mod http; pub use crate::core::once::once;' | save $CRATE/lib.rs
echo 'pub fn once() {}' | save $CRATE/core/once.rs
echo 'mod key; pub mod options; pub use key::Key;' | save $CRATE/http/mod.rs
echo 'use super::options::{self, Config}; use axum::http::{self as web}; pub(crate) struct Key;' | save $CRATE/http/key.rs
echo 'use crate::{core::{once::once}}; // super::Key' | save $CRATE/http/options.rs
echo 'use crate::http::Key;' | save $CRATE/attempt/a.rs
check "the client's downward imports pass" '' "$(lint imports cycles)"

echo 'use crate::once;' | save $CRATE/http/options.rs
echo 'fn f() { crate::transaction::slot::f() }' | save $CRATE/attempt/a.rs
echo 'use crate::{core::{self, once}};' | save $CRATE/database/a.rs
check 'imports from the same layer, a higher layer and lib.rs are reported' \
"imports $CRATE/attempt/a.rs transaction
imports $CRATE/database/a.rs core
imports $CRATE/http/options.rs lib" "$(fails lint imports)"

echo 'fn f(key: super::key::Key) {}' | save $CRATE/http/options.rs
check 'a cycle within a module is reported' "cycles $CRATE/http/key.rs $CRATE/http/options.rs" "$(fails lint cycles)"

echo 'use crate::http as room; fn f(key: room::key::Key) {}' | save $CRATE/http/options.rs
check_match 'a cycle through an alias is reported' '^cycles ' "$(fails lint cycles)"

echo 'use super::Key;' | save $CRATE/http/options.rs
check 'a cycle through a re-export is reported' "cycles $CRATE/http/key.rs $CRATE/http/mod.rs $CRATE/http/options.rs" \
    "$(fails lint cycles)"
