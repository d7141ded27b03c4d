#!/usr/bin/env bash
# The manual's optional step for lz4 takes effect, and verify_idempotency() and the installer accept it.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency -c default_toast_compression=pglz'
if [ -n "$(output tenant -c 'SET default_toast_compression = lz4')" ]; then
    say 'SKIPPED: the server was built without lz4'
    exit 77
fi
is 'it installs' "$(install)" ''
store() {
    output tenant -c "SELECT replayed FROM run_sql_once('s', 'a:v1', '$1', to_jsonb(repeat('x', 65536)), 'SELECT \$1')" \
        -c "SELECT pg_column_compression(request), pg_column_compression(response) FROM idempotency_record WHERE request_key = '$1'"
}
columns() {
    as tenant -c "SELECT attrelid::regclass::text, attname FROM pg_attribute JOIN pg_class AS c ON c.oid = attrelid
                   WHERE attcompression = 'l' AND c.relkind = 'r' ORDER BY 1, 2"
}
is 'the default is pglz' "$(store before)" 'f pglz|pglz'
awk '/^## / { inside = /lz4/ } inside && /^```/ { code = !code; next } code' "$ROOT/docs/hosted.md" | as tenant
is 'new records use lz4, and old ones are replayed' "$(store after) $(store before)" 'f lz4|lz4 t pglz|pglz'
is 'there is no problem to report or repair' "$(output tenant -c 'SELECT verify_idempotency()')$(install)" ''
columns >"$WORK/columns"
new_database extension
as tenant -c 'CREATE EXTENSION idempotency SCHEMA idempotency'
is 'the installer keeps lz4, on the same columns as in the extension' "$(cat "$WORK/columns")" "$(columns)"
