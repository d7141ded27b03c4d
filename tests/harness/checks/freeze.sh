#!/usr/bin/env bash
# scripts/freeze.sh records a release, and leaves no file that names the previous version as current.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
cd "$WORK"
cp -r "$ROOT"/{Cargo.*,META.json,package.json,README.md,CHANGELOG.md,docs,scripts,sql,src} .
(cd "$ROOT" && cp -r --parents tests/upgrade tests/regress/expected/maintenance/installation clients/rust/Cargo.* \
    clients/python/pyproject.toml clients/typescript/package*.json "$WORK")
git init --quiet
git add .
git -c user.name=test -c user.email=test@example.com commit --quiet --message release
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
frozen=tests/upgrade/$version
freeze() { scripts/freeze.sh "$@" 2>&1 | tail -n 1; }

check_match 'the same version is rejected' "must be later than $version" "$(freeze "$version")"
echo >>README.md
check_match 'uncommitted changes are rejected' 'commit or revert' "$(freeze 98.7.6)"
git checkout --quiet README.md

# Recording these files needs a server.
mkdir "$frozen"
for file in dump.sql replay.out http_records.jsonl; do echo given >"$frozen/$file"; done
check_match 'a release is frozen' "^Froze $version and started 98.7.6" "$(freeze 98.7.6)"
check 'existing files are kept' given "$(cat "$frozen/dump.sql")"
check 'the commit is recorded' "$(git rev-parse HEAD)" "$(cat "$frozen/commit")"
check 'the SQL edition is recorded' "$(git show HEAD:sql/hosted/idempotency.sql | cksum)" "$(cksum <"$frozen/hosted.sql")"
check 'the checksums match' 7 "$(cd "$frozen" && sha256sum --check SHA256SUMS | grep -c ': OK$')"
check 'the C symbols stay tested' 1 "$(grep -c "$frozen/idempotency--$version.sql" src/server_tests.rs)"
check 'the update script is empty' '' "$(grep -E '^CREATE ' "sql/idempotency--$version--98.7.6.sql")"
for file in Cargo.* META.json package.json README.md CHANGELOG.md docs/containers.md clients/*/*; do
    check "$file has the next version" yes "$(succeeds grep -qF 98.7.6 "$file")"
done
check 'no file has the previous version' '' \
    "$(grep -lF "$version" Cargo.toml META.json package.json docs/{install,containers}.md clients/*/*.toml clients/*/package.json)"
