#!/usr/bin/env bash
# Checks the content of the installed files, that they are installed by rename, that no leftovers of an earlier build
# are installed, and when the bindings are generated.
. tests/harness/checks/helpers.sh
. scripts/lib/setup.sh
. scripts/lib/build.sh

unset REPLACE
mkdir "$WORK/tree"
cp -r scripts "$WORK/tree"
# Stubs for the source tree, the server and cargo. The stub cargo "builds" the library by copying src/lib.rs, and
# fails if that file says "broken". It logs each generation of bindings.
# shellcheck disable=SC2034
ROOT=$WORK/tree TARGET=$WORK/tree/target LOGS=$WORK/tree/target/log
mkdir -p "$ROOT/src" "$ROOT/sql/update" "$WORK/bin" "$WORK/lib" "$WORK/share/extension"
touch "$ROOT"/{Cargo.lock,sql/update/withdrawn.sql}
echo first >"$ROOT/src/lib.rs"
lines 'version = "1.0.0"' 'pgrx = "1"' >"$ROOT/Cargo.toml"
echo "default_version = '@CARGO_VERSION@'" >"$ROOT/idempotency.control"
for name in views tables; do
    echo "sql/$name.sql" >>"$ROOT/sql/install_order.txt"
    echo "-- $name" >"$ROOT/sql/$name.sql"
done
echo '-- an update' >"$ROOT/sql/idempotency--0.0.1--1.0.0.sql"
cat >"$WORK/bin/pg_config" <<STUB
#!/bin/bash
case \$1 in
--version) cat $WORK/version ;;
--pkglibdir) echo $WORK/lib ;;
--includedir-server) echo $WORK/include ;;
--cflags) cat $WORK/cflags ;;
--sharedir) echo $WORK/share ;;
esac
STUB
cat >"$WORK/bin/cargo" <<STUB
#!/bin/bash
if [ -n "\${PGRX_PG_SYS_EXTRA_TARGET_INFO_PATH:-}" ]; then
    mkdir -p "\$PGRX_PG_SYS_EXTRA_TARGET_INFO_PATH" && echo generated >>"$WORK/generations"
    exit
fi
mkdir -p "$TARGET"/{debug,release}
cat "$ROOT/src/lib.rs" | tee "$TARGET"/{debug,release}/libidempotency.{so,dylib}
! grep -q broken "$ROOT/src/lib.rs"
STUB
chmod +x "$WORK/bin/"*
PATH=$WORK/bin:$PATH
echo 'PostgreSQL 18.6' >"$WORK/version"
echo -O2 >"$WORK/cflags"
echo | save "$WORK/include/postgres.h"
library=$WORK/lib/idempotency.so
extension=$WORK/share/extension

# A subshell, because a failed build exits.
build() (install_extension "$WORK/bin/pg_config" "$@")
script=$extension/idempotency--1.0.0.sql

# As with 'sudo make install' before 'make', the user does not own the tree.
as_other_user() (
    printf '#!/bin/sh\necho %s\n' $(($(id -u) + 1)) | save "$WORK/other/id"
    chmod +x "$WORK/other/id"
    PATH=$WORK/other:$PATH "$ROOT/scripts/install.sh" "$@"
)
check_match "another user's installation asks for make" 'First run this without sudo: make ' "$(fails as_other_user install)"
as_other_user uninstall
check 'neither that nor uninstalling leaves a file in the tree' no "$(succeeds test -e "$TARGET")"

check 'the first build succeeds' yes "$(succeeds build)"
check 'the install script follows sql/install_order.txt' '-- views -- tables' "$(xargs <"$script")"
check 'the control file has the version' "default_version = '1.0.0'" "$(cat "$extension/idempotency.control")"
check 'the update script is installed' '-- an update' "$(cat "$extension/idempotency--0.0.1--1.0.0.sql")"

inode=$(stat -c %i "$library")
check 'a build without changes succeeds' yes "$(succeeds build)"
check 'an unchanged library is not replaced' "$inode" "$(stat -c %i "$library")"

echo foreign >"$library"
rm "$script"
check_match 'a build over a foreign library fails' 'would replace .* REPLACE=1' "$(REPLACE=0 fails build)"
check 'the foreign library is kept' foreign "$(cat "$library")"
check 'a build with REPLACE=1 succeeds' yes "$(REPLACE=1 succeeds build)"
check 'REPLACE=1 replaces a foreign library' first "$(cat "$library")"
check 'a missing script is restored' yes "$(succeeds test -s "$script")"

echo broken >"$ROOT/src/lib.rs"
check_match 'a compiler error fails the build' "'build-18' failed" "$(fails build)"
check 'a failed build keeps the installed library' first "$(cat "$library")"

# The source changes while the library is open, as in a running session. An earlier build has left a script behind.
exec 5<"$library"
echo stale | save "$TARGET/debug/idempotency-pg18$extension/idempotency--old.sql"
echo second >"$ROOT/src/lib.rs"
check 'a build with a strict umask succeeds' yes "$(umask 077 && succeeds build)"
check 'the open library is not overwritten' first "$(cat <&5)"
check 'the new library is installed' second "$(cat "$library")"
check 'the server can read the library despite the umask' 644 "$(stat -c %a "$library")"
check 'a leftover script is not installed' no "$(succeeds test -e "$extension/idempotency--old.sql")"

is_reused() { succeeds is_packaged "$WORK/bin/pg_config" --release; }
build --release
check 'a release build is reused if nothing changes' yes "$(is_reused)"
for file in src/lib.rs sql/tables.sql Cargo.toml Cargo.lock idempotency.control scripts/build.rs; do
    echo x >>"$ROOT/$file"
    check "a build is not reused after $file changes" no "$(is_reused)"
    build --release
done
check 'another user can install what the owner has built' yes "$(succeeds as_other_user install)"
check_match "the library of 'make install' is kept, even if it equals the last build" 'would replace' "$(fails build)"
echo 'PostgreSQL 18.7' >"$WORK/version"
check 'a build is not reused for another server' no "$(is_reused)"

generations() { wc -l <"$WORK/generations"; }
check 'all those builds have shared their bindings' 1 "$(generations)"
(
    export PGRX_HOME=$WORK/pgrx
    eval "$("$ROOT/scripts/install.sh" env "$WORK/bin/pg_config")"
    check "'make env' names those bindings" "$(echo "$TARGET"/pgrx/bindings-18-*)" "$PGRX_TARGET_INFO_PATH_PG18"
    "$ROOT/scripts/install.sh" package >/dev/null
    check "'make' uses them too, with the pg_config that 'make env' puts on the PATH" 1 "$(generations)"
    mkdir "$WORK/second"
    cp -r "$WORK"/tree/{scripts,Cargo.toml} "$WORK/second"
    ROOT=$WORK/second use_bindings "$(command -v pg_config)"
    check 'a second tree keeps the server, instead of calling that pg_config from itself' "$WORK/bin/pg_config" "$SERVER_PG_CONFIG"
)
echo '#define BLCKSZ 32768' >"$WORK/pg_config.h"
ln -s "$WORK/pg_config.h" "$WORK/include"
REPLACE=1 build
check 'other headers get new bindings, also behind a symbolic link' 2 "$(generations)"
echo -funsigned-char >"$WORK/cflags"
REPLACE=1 build
check 'other compiler options get new bindings' 3 "$(generations)"
sed -i 's/^pgrx = .*/pgrx = "2"/' "$ROOT/Cargo.toml"
REPLACE=1 build
check 'another version of pgrx gets new bindings' 4 "$(generations)"

# An imitation of macOS: the PATH has only POSIX tools, a compiler, and a uname that reports Darwin.
for tool in cat chmod cksum cmp cp dirname find grep head id ln make mkdir mv rm sed sort tail tee xargs; do
    ln -s "$(command -v "$tool")" "$WORK/bin/"
done
printf '#!/bin/sh\necho Darwin\n' | tee "$WORK/bin/uname" >"$WORK/bin/cc"
chmod +x "$WORK/bin/uname" "$WORK/bin/cc"
rm "$library" "$library.temporary"
libraries_after() {
    PATH=$WORK/bin "$ROOT/scripts/install.sh" "$1" >/dev/null
    ls "$WORK/lib"
}
check 'installing on macOS creates a .dylib' idempotency.dylib "$(libraries_after install)"
check 'uninstalling on macOS removes the library' '' "$(libraries_after uninstall)"
echo 'PostgreSQL 15.18' >"$WORK/version"
check 'PostgreSQL 15 on macOS gets a .so' idempotency.so "$(libraries_after install)"
check_match 'the tests say that they need Linux' 'need Linux' "$(fails "$ROOT/scripts/pytest.sh")"
