#!/usr/bin/env bash
# Checks the install and update scripts with pgspot. Each script must set a search_path without untrusted schemas, or
# qualify every name and operator. It must set the search_path of every function that needs one, and may replace only
# objects of the release that it updates. To prove that pgspot detects violations, it first runs on an update script
# with an unsafe statement added, and on the install script without its search_path.
set -euo pipefail
PG_CONFIG=${PG_CONFIG:?}
ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd -P)
TOOL=$ROOT/target/tools/pgspot
VERSION=0.9.4
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT

if ! [ -x "$TOOL/bin/pgspot" ]; then
    rm -rf "$TOOL"
    if ! python3 -m pip install --quiet --disable-pip-version-check --target "$TOOL.new" "pgspot==$VERSION" \
        >"$WORK/pip" 2>&1; then
        rm -rf "$TOOL.new"
        echo "SKIPPED: pip cannot install pgspot $VERSION here: $(tail -n 1 "$WORK/pip")"
        exit 77
    fi
    mv "$TOOL.new" "$TOOL"
fi
# Routines that may lack a SET search_path clause, which would keep the planner from inlining them. The names in their
# bodies are resolved when they are created.
WITHOUT_SEARCH_PATH=(
    'idempotency_fate(state pg_catalog.text,completed_at timestamp with time zone,expired_before timestamp with time zone,forgotten_before timestamp with time zone)'
    'idempotency_debit_state(request pg_catalog.jsonb,response pg_catalog.jsonb)'
    'idempotency_credit_state(amount bigint)'
    'idempotency_acceptance_state(message pg_catalog.jsonb,comparison pg_catalog.jsonb)'
    # Procedures that commit cannot have a SET clause; they set the path in each transaction.
    'distribute_idempotency(delegate_calls bool)'
    'import_all_requests(operation text,query text,batch_size int4,query_path text,INOUT imported int8)'
    # More inlined functions, and those above with their types spelled as in the install script.
    'idempotency_fate(state text,completed_at timestamptz,expired_before timestamptz,forgotten_before timestamptz)'
    'idempotency_debit_state(request jsonb,response jsonb)'
    'idempotency_credit_state(amount int8)'
    'idempotency_before(retention interval,more interval)'
    'idempotency_are_positive(retention interval,tombstone_retention interval,retry_window interval,lease interval)'
    'idempotency_acceptance_state(message jsonb,comparison jsonb)'
)
pgspot() {
    PYTHONPATH=$TOOL python3 "$TOOL/bin/pgspot" "${WITHOUT_SEARCH_PATH[@]/#/--proc-without-search-path=extschema.}" "$@"
}

SCRIPTS=$("$PG_CONFIG" --sharedir)/extension
mapfile -t found < <(compgen -G "$SCRIPTS/idempotency--*.sql" | sort --version-sort)
[ ${#found[@]} -gt 0 ] || { echo "FAILED: no script of the extension in $SCRIPTS"; exit 1; }
for script in "${found[@]}"; do
    if [[ ${script##*/idempotency--} = *--* ]]; then UPGRADE=$script; else INSTALL=$script; fi
done

# pgspot does not check BEGIN ATOMIC bodies. Their names are resolved when the function is created, like those in the
# script's top-level statements, so this rewrites the bodies as top-level statements.
plain() { sed 's/^BEGIN ATOMIC$/AS $$ SELECT 1 $$;/; /^END;$/d' "$1"; }
# whole SCRIPT: prints the script. An update script is preceded by its release's install script and a RESET search_path,
# so that pgspot knows the objects that it replaces. pgspot does not track views, or functions created by dynamic SQL,
# so OR REPLACE is removed for those that the release has.
whole() {
    local from=${1##*/idempotency--}
    from=${from%.sql}
    if [[ $from != *--* ]]; then
        cat "$1"
        return
    fi
    from=${from%--*}
    awk 'FNR == NR && /^CREATE VIEW / { released[$3] }
         FNR != NR && FNR == 1 { print "RESET search_path;" }
         FNR != NR && /^CREATE OR REPLACE VIEW / && $5 in released { sub(/OR REPLACE /, "") }
         FNR == NR && generated && /^CREATE FUNCTION / { split($3, name, "("); released[name[1]] }
         FNR != NR && /^CREATE OR REPLACE FUNCTION / && split($5, name, "(") && name[1] in released { sub(/OR REPLACE /, "") }
         { generated = /[$]statement[$]$/; print }' "$ROOT/tests/upgrade/$from/idempotency--$from.sql" "$1"
}

# would_notice DESCRIPTION: fails unless pgspot reports a problem in the script on standard input.
would_notice() {
    cat >"$WORK/whole.sql"
    plain "$WORK/whole.sql" >"$WORK/careless.sql"
    pgspot --summary-only "$WORK/careless.sql" >"$WORK/said" 2>&1 && status=0 || status=$?
    if [ "$status" = 0 ] || ! grep -qE '(Errors|Warnings): [1-9]' "$WORK/said"; then
        printf 'FAILED: pgspot overlooks: %s\n' "$1"
        cat "$WORK/said"
        exit 1
    fi
    printf -- '- it would be noticed: %s\n' "$1"
}
# careless STATEMENT: checks that pgspot reports STATEMENT when it is appended to the update script.
careless() { { whole "$UPGRADE"; printf '%s\n' 'RESET search_path;' "$1"; } | would_notice "$1"; }
careless 'CREATE OR REPLACE FUNCTION @extschema@.f() RETURNS pg_catalog.int4 LANGUAGE sql AS $$ SELECT 1 $$;'
careless 'SELECT count(1);'
careless 'CREATE TABLE IF NOT EXISTS @extschema@.t (n pg_catalog.int4);'
careless 'SELECT 1 = 2;'
careless 'CREATE FUNCTION @extschema@.f(n pg_catalog.int4) RETURNS pg_catalog.bool LANGUAGE sql
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT f.n = 2;
END;'
grep -v '^SET LOCAL search_path' "$INSTALL" | would_notice 'an install script without a search_path of its own'

for script in "${found[@]}"; do
    whole "$script" >"$WORK/whole.sql"
    plain "$WORK/whole.sql" >"$WORK/plain.sql"
    if grep -n '^ *BEGIN ATOMIC' "$WORK/plain.sql"; then echo "FAILED: a body of ${script##*/} is not seen"; exit 1; fi
    pgspot "$WORK/plain.sql" >"$WORK/said" 2>&1 || { cat "$WORK/said"; echo "FAILED: ${script##*/}"; exit 1; }
    grep -qE 'Errors: 0 Warnings: 0 Unknown: 0' "$WORK/said" || { cat "$WORK/said"; echo "FAILED: ${script##*/}"; exit 1; }
    printf -- '- nothing to say about %s\n' "${script##*/}"
done

# pgspot does not check for objects created outside the extension's schema, or for granted privileges.
for script in "${found[@]}"; do
    if grep -nE '^ *(CREATE|ALTER|COMMENT ON|GRANT|REVOKE)( [A-Z]+)* (FUNCTION|TABLE|VIEW|INDEX|TRIGGER|TYPE) ' "$script" |
        grep -vE '@extschema@\.|^[0-9]+:CREATE (UNIQUE )?INDEX |^[0-9]+:CREATE TRIGGER '; then
        echo "FAILED: ${script##*/} names an object outside of @extschema@"
        exit 1
    fi
    if grep -nE '^ *(UPDATE|INSERT INTO|DELETE FROM) +(pg_catalog\.)?pg_' "$script"; then
        echo "FAILED: ${script##*/} writes to a system catalog"
        exit 1
    fi
    if grep -nE -e '--.*@ext(schema|owner)@' "$script"; then
        echo "FAILED: ${script##*/} has a placeholder in a comment, which a line break in the name would end"
        exit 1
    fi
    if grep -nE 'SECURITY DEFINER|TO PUBLIC' "$script"; then
        echo "FAILED: ${script##*/} gives rights away"
        exit 1
    fi
    printf -- '- %s keeps to its schema, defines no SECURITY DEFINER function and grants nothing to PUBLIC\n' "${script##*/}"
done
echo ok
