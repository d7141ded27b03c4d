#!/usr/bin/env bash
# Checks that all files agree on the version, and that META.json has the fields that PGXN's Meta Spec 1.0.0 requires.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
cd "$ROOT"
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
meta() { python3 -c "import json; meta = json.load(open('META.json')); print($1)"; }

check 'META.json: version' "$version" "$(meta "meta['version']")"
check 'META.json: version of the extension' "$version" "$(meta "meta['provides']['idempotency']['version']")"
check 'CHANGELOG.md begins with it' "$version" "$(sed -n 's/^## \([0-9.]*\).*/\1/p' CHANGELOG.md | head -n 1)"
check 'a script updates to it' yes "$(succeeds compgen -G "sql/idempotency--*--$version.sql")"
check 'META.json: what is required' 'abstract license maintainer meta-spec name provides version' \
    "$(meta "' '.join(sorted(meta.keys() & {'name', 'version', 'abstract', 'maintainer', 'license', 'provides', 'meta-spec'}))")"
check 'META.json: the version of its format' 1.0.0 "$(meta "meta['meta-spec']['version']")"
check "META.json: the licence is Cargo.toml's" "$(sed -n 's/^license = "\(.*\)"/\L\1/p' Cargo.toml)" "$(meta "meta['license']")"
for file in $(meta "' '.join(meta['provides']['idempotency'][name] for name in ('file', 'docfile'))"); do
    check "META.json: $file is there" yes "$(succeeds test -e "$file")"
done
