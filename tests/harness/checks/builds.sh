#!/usr/bin/env bash
# Checks the content of the installed files, that they are installed by rename, and that no leftovers of an earlier
# build are installed.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/common.sh"
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/setup.sh"
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/build.sh"
on_exit rm -rf "$WORK"

mkdir "$WORK/tree"
cp -r "$ROOT/scripts" "$WORK/tree"
# Stubs for the source tree, the server and cargo. The stub cargo "builds" the library by copying src/lib.rs.
# shellcheck disable=SC2034
ROOT=$WORK/tree TARGET=$WORK/tree/target LOGS=$WORK/tree/target/log
mkdir -p "$ROOT/src" "$ROOT/sql/update" "$WORK/bin" "$WORK/lib" "$WORK/share/extension"
touch "$ROOT"/{Cargo.lock,src/lib.rs,sql/update/withdrawn.sql}
echo 'version = "1.0.0"' >"$ROOT/Cargo.toml"
echo "default_version = '@CARGO_VERSION@'" >"$ROOT/idempotency.control"
for name in views tables; do
    echo "extension_sql_file!(\"../sql/$name.sql\");" >>"$ROOT/src/sql.rs"
    echo "-- $name" >"$ROOT/sql/$name.sql"
done
echo '-- an update' >"$ROOT/sql/idempotency--0.0.1--1.0.0.sql"
cat >"$WORK/bin/pg_config" <<STUB
#!/bin/bash
case \$1 in
--version) cat $WORK/version ;;
--pkglibdir) echo $WORK/lib ;;
--includedir-server) echo $WORK/bin ;;
--sharedir) echo $WORK/share ;;
esac
STUB
cat >"$WORK/bin/cargo" <<STUB
#!/bin/bash
mkdir -p "$TARGET"/{debug,release}
cat "$ROOT/src/lib.rs" | tee "$TARGET"/{debug,release}/libidempotency.{so,dylib}
! grep -q broken "$ROOT/src/lib.rs"
STUB
chmod +x "$WORK/bin/"*
PATH=$WORK/bin:$PATH
echo 'PostgreSQL 18.6' >"$WORK/version"
library=$WORK/lib/idempotency.so
extension=$WORK/share/extension

build() { (install_extension "$WORK/bin/pg_config" "$@") >/dev/null 2>&1; }
check 'the first time' yes "$(succeeds build)"
check '  with the files of sql/ in their order' '-- views -- tables' "$(xargs <"$extension/idempotency--1.0.0.sql")"
check '  and the version' "default_version = '1.0.0'" "$(cat "$extension/idempotency.control")"
check '  and the updates' '-- an update' "$(cat "$extension/idempotency--0.0.1--1.0.0.sql")"

before=$(stat -c %i "$library")
check 'the same again' yes "$(succeeds build)"
check '  leaves the library where it is' "$before" "$(stat -c %i "$library")"
echo 'another build' >"$library"
rm "$extension/idempotency--1.0.0.sql"
check 'another build in the same place, and no script' yes "$(succeeds build)"
check '  the library is ours again' '' "$(cat "$library")"
check '  and the script is there' yes "$(succeeds test -s "$extension/idempotency--1.0.0.sql")"
echo broken >"$ROOT/src/lib.rs"
check 'a build that fails' no "$(succeeds build)"
check '  changes nothing' '' "$(cat "$library")"

exec 5<"$library"
mkdir -p "$TARGET/debug/idempotency-pg18$extension"
touch "$TARGET/debug/idempotency-pg18$extension/idempotency--old.sql"
echo new >"$ROOT/src/lib.rs"
check 'a new build' yes "$(umask 077 && succeeds build)"
check '  leaves the library that somebody has open as it is' '' "$(cat /dev/fd/5)"
check '  and puts another in its place' new "$(cat "$library")"
check '  which the server may read, whatever the umask' 644 "$(stat -c %a "$library")"
check '  with no file of an earlier build' no "$(succeeds test -e "$extension/idempotency--old.sql")"

check 'a release is known by its sources' yes "$(build --release; succeeds is_packaged "$WORK/bin/pg_config" --release)"
for file in src/lib.rs sql/tables.sql Cargo.toml Cargo.lock idempotency.control scripts/link.rs; do
    echo x >>"$ROOT/$file"
    check "  until $file changes" no "$(succeeds is_packaged "$WORK/bin/pg_config" --release)"
    build --release
done
echo 'PostgreSQL 18.7' >"$WORK/version"
check '  or the server' no "$(succeeds is_packaged "$WORK/bin/pg_config" --release)"

# An imitation of macOS: the PATH has only POSIX tools, a compiler, and a uname that reports Darwin.
for tool in cat chmod cksum cmp cp dirname find grep head id ln make mkdir mv rm sed sort tail tee; do
    ln -s "$(command -v "$tool")" "$WORK/bin/"
done
printf '#!/bin/sh\necho Darwin\n' | tee "$WORK/bin/uname" >"$WORK/bin/cc"
chmod +x "$WORK/bin/uname" "$WORK/bin/cc"
touch "$WORK/bin/postgres.h"
rm "$library"
libraries_after() { PATH=$WORK/bin "$ROOT/scripts/install.sh" "$1" >/dev/null && ls "$WORK/lib"; }
check "installing needs only POSIX tools, and uses the platform's suffix" idempotency.dylib "$(libraries_after install)"
check '  as does uninstalling' '' "$(libraries_after uninstall)"
echo 'PostgreSQL 15.18' >"$WORK/version"
check '  which is .so for PostgreSQL 15' idempotency.so "$(libraries_after install)"
