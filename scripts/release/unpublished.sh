#!/usr/bin/env bash
# Fails if PyPI, crates.io or PGXN already has this version, or cannot be asked. 'npm publish --dry-run' makes the same
# check for npm, whereas Cargo's dry run only warns.
#
#   scripts/release/unpublished.sh VERSION
set -euo pipefail
version=${1:?usage: scripts/release/unpublished.sh VERSION}

for url in "https://pypi.org/pypi/pg-idempotency/$version/json" \
    "https://crates.io/api/v1/crates/pg-idempotency/$version" \
    "https://api.pgxn.org/dist/idempotency/$version/META.json"; do
    # crates.io asks each client to identify itself.
    status=$(curl --silent --show-error --location --retry 3 --max-time 20 --output /dev/null --write-out '%{http_code}' \
        --user-agent "pg-idempotency release (${REPOSITORY_URL:-manual run})" "$url")
    case $status in
    404) continue ;;
    200) echo "error: version $version is already published: $url" ;;
    *) echo "error: could not check for version $version: $url returned status $status" ;;
    esac >&2
    exit 1
done
