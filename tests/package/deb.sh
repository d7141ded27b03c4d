#!/usr/bin/env bash
# Checks the contents of the package from 'make deb', and that its files work in the server that they were built for.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
if ! have dpkg-deb; then
    echo 'SKIPPED: this system has no dpkg'
    exit 77
fi
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/build.sh"

in_source deb
deb=$(package_file)
field() { dpkg-deb --field "$deb" "$1"; }
check 'its name' "postgresql-$MAJOR-idempotency" "$(field Package)"
check 'its version' "$VERSION-1" "$(field Version)"
check 'needs the server and the C library' "postgresql-$MAJOR libc6" \
    "$(field Depends | grep -oE 'postgresql-[0-9]+|libc6' | paste -sd' ')"

files=$WORK/files
dpkg-deb --extract "$deb" "$files"
extension=$files/usr/share/postgresql/$MAJOR/extension
check 'the scripts of this version, from each earlier one, and those that replace the unsafe ones' \
    "$( (cd "$SOURCE/sql" && ls idempotency--*--*.sql && printf 'idempotency--%s.sql\n' "$VERSION" 0.{1..4}.0) | sort)" \
    "$(cd "$extension" && printf '%s\n' idempotency--*.sql | sort)"
copyright=$files/usr/share/doc/postgresql-$MAJOR-idempotency/copyright
for crate in pgrx sha2 foldhash std; do
    check "the notice of $crate, which is linked into the library" yes \
        "$(succeeds grep -qE "^Files: vendor/${crate}[-/]" "$copyright")"
done
check 'every licence that is named has its text' '' "$(comm -23 \
    <(sed -n 's/^License: //p' "$copyright" | sed 's/,* \(or\|and\) /\n/g' | sort -u) \
    <(awk '/^License: / && previous == "" { print $2 } { previous = $0 }' "$copyright" | sort -u))"

# Installs the package's files into this server's directories, which differ from Debian's.
in_source uninstall
here=$WORK/here
mkdir -p "$here/$("$PG_CONFIG" --pkglibdir)" "$here/$("$PG_CONFIG" --sharedir)/extension"
cp "$files/usr/lib/postgresql/$MAJOR/lib/"* "$here/$("$PG_CONFIG" --pkglibdir)/"
cp "$extension"/* "$here/$("$PG_CONFIG" --sharedir)/extension/"
install_files "$here"
check 'its files in a server' "$EXPECTED" "$(main_job)"
