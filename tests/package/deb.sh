#!/usr/bin/env bash
# Checks the contents of the package from 'make deb', and that its files work in the server that they were built for.
. tests/package/helpers.sh
. scripts/lib/build.sh
have dpkg-deb || skip 'this system has no dpkg'

run_make deb
deb=$(package_file)
field() { dpkg-deb --field "$deb" "$1"; }
check 'the package is named after the server version' "postgresql-$MAJOR-idempotency" "$(field Package)"
check "the package has the extension's version" "$VERSION-1" "$(field Version)"
check 'the package depends on the server and the C library' "postgresql-$MAJOR libc6" \
    "$(field Depends | grep -oE 'postgresql-[0-9]+|libc6' | paste -sd' ')"

files=$WORK/files
dpkg-deb --extract "$deb" "$files"
extension=$files/usr/share/postgresql/$MAJOR/extension
check 'the package has the install script, all update scripts, and replacements for the unsafe 0.1.0 to 0.4.0' \
    "$( (cd "$SOURCE/sql" && ls idempotency--*--*.sql && printf 'idempotency--%s.sql\n' "$VERSION" 0.{1..4}.0) | sort)" \
    "$(cd "$extension" && printf '%s\n' idempotency--*.sql | sort)"
copyright=$files/usr/share/doc/postgresql-$MAJOR-idempotency/copyright
for crate in pgrx sha2 memchr std; do
    check "the copyright file covers the linked crate $crate" yes \
        "$(succeeds grep -qE "^Files: vendor/${crate}[-/]" "$copyright")"
done
# A License field names alternatives, such as 'MIT or Apache-2.0'. One that begins a paragraph is followed by the text.
named=$(sed -n 's/^License: //p' "$copyright" | sed 's/,* \(or\|and\) /\n/g' | sort -u)
with_text=$(awk '/^License: / && previous == "" { print $2 } { previous = $0 }' "$copyright")
check 'every named license has its text' '' "$(matching -vxF "$with_text" <<<"$named")"

# Installs the package's files into this server's directories, which differ from Debian's.
run_make uninstall
here=$WORK/here
mkdir -p "$here/$("$PG_CONFIG" --pkglibdir)" "$here/$("$PG_CONFIG" --sharedir)/extension"
cp "$files/usr/lib/postgresql/$MAJOR/lib/"* "$here/$("$PG_CONFIG" --pkglibdir)/"
cp "$extension"/* "$here/$("$PG_CONFIG" --sharedir)/extension/"
install_files "$here"
check "the package's files work in a server" "$DEBITED_ONCE" "$(debit_on_new_server)"
