#!/usr/bin/env bash
# The files that the release workflow publishes build from HEAD, pass their tools' offline checks, and name the
# repository. The 'typescript' tier packs and checks the npm package, so only its manifest is checked here.
. tests/harness/assertions.sh
version=$(sed -n 's/^version = "\(.*\)"/\1/p' Cargo.toml | head -n 1)
url=https://example.com/owner/name
package() { scripts/release/package.sh "$@" 2>&1; }
# unzipped ARCHIVE NAME
unzipped() { python3 -c 'import sys, zipfile; print(zipfile.ZipFile(sys.argv[1]).read(sys.argv[2]).decode())' "$@"; }

check_match 'the tag of another version is rejected' "the tag is v0.0.1, but Cargo.toml has version $version" \
    "$(fails package pgxn v0.0.1 $url)"
check_match 'a missing URL is rejected' "not a repository's URL" "$(fails package pgxn "v$version" '')"

workflow=.github/workflows/release.yml
check "package.sh checks with the twine of the workflow's PyPI action" \
    "$(sed -n 's/.*gh-action-pypi-publish@.* # //p' $workflow)" \
    "$(grep -oP 'gh-action-pypi-publish \Kv[0-9.]+' scripts/release/package.sh)"
check 'a rehearsal creates no release' "    if: github.event_name == 'push'" "$(grep -A2 '^  release:' $workflow | grep if:)"
check 'every publishing job needs the release' release \
    "$(sed -nE '/^  publish_/{n; s/^ +needs: .*\brelease\b.*/release/; p}' $workflow | sort -u)"

# unpublished HOST STATUS: runs the script with a mock curl, for which HOST returns STATUS and other hosts return 404.
unpublished() (
    export HOST=$1 STATUS=$2
    # shellcheck disable=SC2317
    curl() { if [[ ${*: -1} = "https://$HOST/"*/1.2.3* ]]; then echo "$STATUS"; else echo 404; fi; }
    export -f curl
    scripts/release/unpublished.sh 1.2.3 2>&1 && echo accepted
)
check 'a new version is accepted' accepted "$(unpublished pypi.org 404)"
for host in pypi.org crates.io api.pgxn.org; do
    check_match "a version that $host has is rejected" "already published: https://$host/[^[:space:]]*$" \
        "$(fails unpublished $host 200)"
done
check_match "a registry's failure is not taken for a new version" 'returned status 503$' "$(fails unpublished crates.io 503)"

# In the test workflow's container, another user owns the checkout.
for name in python rust pgxn; do GIT_TEST_ASSUME_DIFFERENT_OWNER=1 package $name "v$version" $url; done
cd target/dist
check 'PyPI receives a wheel and a source distribution' \
    "pg_idempotency-$version-py3-none-any.whl pg_idempotency-$version.tar.gz" "$(cd python && echo *)"
check_match 'the wheel names the repository' "Project-URL: Repository, $url" \
    "$(unzipped python/*.whl "pg_idempotency-$version.dist-info/METADATA")"
check_match 'the wheel has the manual' '^# Troubleshooting' "$(unzipped python/*.whl pg_idempotency/docs/troubleshooting.md)"
check_match 'the crate names the repository' "repository = \"$url\"" \
    "$(tar -xzOf rust/*.crate "pg-idempotency-$version/Cargo.toml")"
check_match 'META.json names the repository' "\"web\": \"$url\"" \
    "$(unzipped "pgxn/idempotency-$version.zip" "idempotency-$version/META.json")"
check_match 'package.json names the repository' "\"url\": \"git\\+$url.git\"" \
    "$(cat "pgxn.source/idempotency-$version/clients/typescript/package.json")"
