#!/usr/bin/env bash
# The files that the release workflow publishes build from HEAD, pass their tools' offline checks, and name the
# repository. The 'typescript' tier packs and checks the npm package, so only its manifest is checked here.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=/dev/null
. tests/harness/assertions.sh
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
url=https://example.com/owner/name
package() { scripts/release/package.sh "$@" 2>&1; }
# unzipped ARCHIVE NAME
unzipped() { python3 -c 'import sys, zipfile; print(zipfile.ZipFile(sys.argv[1]).read(sys.argv[2]).decode())' "$@"; }

check_match 'the tag of another version is rejected' "the tag is v0.0.1, but Cargo.toml has version $version" \
    "$(package pgxn v0.0.1 $url)"
check_match 'a missing URL is rejected' "not a repository's URL" "$(package pgxn "v$version" '')"

# In the test workflow's container, another user owns the checkout.
for name in python rust pgxn; do GIT_TEST_ASSUME_DIFFERENT_OWNER=1 package $name "v$version" $url; done
cd target/dist
check 'PyPI receives a wheel and a source distribution' \
    "pg_idempotency-$version-py3-none-any.whl pg_idempotency-$version.tar.gz" "$(cd python && echo *)"
check_match 'the wheel names the repository' "Project-URL: Repository, $url" \
    "$(unzipped python/*.whl "pg_idempotency-$version.dist-info/METADATA")"
check_match 'the crate names the repository' "repository = \"$url\"" \
    "$(tar -xzOf rust/*.crate "pg-idempotency-$version/Cargo.toml")"
check_match 'META.json names the repository' "\"web\": \"$url\"" \
    "$(unzipped "pgxn/idempotency-$version.zip" "idempotency-$version/META.json")"
check_match 'package.json names the repository' "\"url\": \"git\\+$url.git\"" \
    "$(cat "pgxn.source/idempotency-$version/clients/typescript/package.json")"
