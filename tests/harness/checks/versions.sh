#!/usr/bin/env bash
# Checks that all files agree on the version, and that META.json has the fields that PGXN's Meta Spec 1.0.0 requires.
. tests/harness/checks/helpers.sh
version=$(cargo_field version)
# meta PYTHON_ACCESSOR: prints a part of META.json.
meta() { python3 -c "import json; print(json.load(open('META.json'))$1)"; }
extension="['provides']['idempotency']"

check "META.json has Cargo.toml's version" "$version" "$(meta "['version']")"
check 'META.json provides the current extension' "$version" "$(meta "${extension}['version']")"
check 'CHANGELOG.md begins with the current version' "## $version" "$(grep -m 1 -o '^## [0-9.]*' CHANGELOG.md)"
check 'a script updates to the current version' yes "$(succeeds compgen -G "sql/idempotency--*--$version.sql")"

fields=$(meta '.keys()')
for field in abstract license maintainer meta-spec name provides version; do
    check_match "META.json has the field $field" "'$field'" "$fields"
done
check 'META.json follows Meta Spec 1.0.0' 1.0.0 "$(meta "['meta-spec']['version']")"
check "META.json has Cargo.toml's licence" "$(cargo_field license | tr '[:upper:]' '[:lower:]')" "$(meta "['license']")"
for field in file docfile; do
    check "the $field in META.json exists" yes "$(succeeds test -e "$(meta "${extension}['$field']")")"
done
