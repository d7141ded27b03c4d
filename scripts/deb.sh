#!/usr/bin/env bash
# make deb: builds the Debian package postgresql-NN-idempotency in target/deb.
#
#   scripts/deb.sh FOLDER MAJOR    FOLDER is the output of 'make package' for that PostgreSQL version
#
# The package uses the paths of Debian's and PGDG's servers, regardless of the server that the release was built with.
# As in Debian's tools, DEBFULLNAME and DEBEMAIL specify the package maintainer.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done
FILES=$1
MAJOR=$2
if ! have dpkg-shlibdeps || ! have strip; then install_packages dpkg-dev binutils; fi

NAME=postgresql-$MAJOR-idempotency
VERSION=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)-1
ARCHITECTURE=$(dpkg --print-architecture)
MAINTAINER="${DEBFULLNAME:-The idempotency authors} <${DEBEMAIL:-idempotency@localhost}>"
# The package's timestamps are taken from the sources, so that builds are reproducible.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(git -c safe.directory="$ROOT" log -1 --format=%ct 2>/dev/null || stat -c %Y CHANGELOG.md)}
export SOURCE_DATE_EPOCH
OUT=$TARGET/deb
STAGE=$OUT/$NAME
LIBRARY=usr/lib/postgresql/$MAJOR/lib/idempotency.so
DOC=usr/share/doc/$NAME
umask 022

rm -rf "$STAGE"
mkdir -p "$STAGE/${LIBRARY%/*}" "$STAGE/usr/share/postgresql/$MAJOR/extension" "$STAGE/$DOC" "$STAGE/DEBIAN"
find "$FILES" -name idempotency.so -exec install -m 644 {} "$STAGE/$LIBRARY" \;
find "$FILES" -path '*/extension/idempotency*' -exec install -m 644 -t "$STAGE/usr/share/postgresql/$MAJOR/extension" {} +
strip --strip-unneeded --remove-section=.comment --remove-section=.note "$STAGE/$LIBRARY"

scripts/deb_copyright.py "$MAJOR" >"$STAGE/$DOC/copyright"
gzip -9nc CHANGELOG.md >"$STAGE/$DOC/changelog.gz"
gzip -9nc >"$STAGE/$DOC/changelog.Debian.gz" <<EOT
$NAME ($VERSION) unstable; urgency=medium

  * See changelog.gz for the changes.

 -- $MAINTAINER  $(date -uR -d "@$SOURCE_DATE_EPOCH")
EOT

# dpkg-shlibdeps requires a source control file, and warns about symbols that the server provides at run time.
mkdir -p "$OUT/source/debian"
printf 'Source: idempotency\n\nPackage: %s\nArchitecture: any\n' "$NAME" >"$OUT/source/debian/control"
LIBRARIES=$(cd "$OUT/source" && dpkg-shlibdeps -O -e"$STAGE/$LIBRARY" 2>"$OUT/shlibdeps.log") || {
    cat "$OUT/shlibdeps.log" >&2
    die "dpkg-shlibdeps failed"
}
(cd "$STAGE" && find usr -type f -print0 | sort -z | xargs -0 md5sum) >"$STAGE/DEBIAN/md5sums"
cat >"$STAGE/DEBIAN/control" <<EOT
Package: $NAME
Source: idempotency
Version: $VERSION
Architecture: $ARCHITECTURE
Maintainer: $MAINTAINER
Installed-Size: $(du -sk --apparent-size "$STAGE/usr" | cut -f1)
Depends: postgresql-$MAJOR, ${LIBRARIES#shlibs:Depends=}
Section: database
Priority: optional
Description: run a retried database call once in PostgreSQL
 A client whose connection is lost does not know whether its call was committed.
 This PostgreSQL extension stores a request's key and response in the same
 transaction as its changes. The changes are made once, a retry receives the
 stored response, and a key that is reused for another request is rejected.
EOT
# Every supported release of Debian and Ubuntu can read xz.
dpkg-deb --root-owner-group -Zxz --build "$STAGE" "$OUT" >/dev/null
say "built ${OUT#"$ROOT"/}/${NAME}_${VERSION}_$ARCHITECTURE.deb"
