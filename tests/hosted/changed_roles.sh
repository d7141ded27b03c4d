#!/usr/bin/env bash
# In both editions, an open session keeps its access, and gains none, when its roles are renamed or its login role is dropped.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency -c client_min_messages=error'
cat >"$WORK/session.sql" <<'SQL'
SET ROLE :role;
\setenv CHANGE :change
\! "$PSQL" -X -q -U postgres -c "$CHANGE"
SELECT state FROM run_sql_once('s', 'a:v1', gen_random_uuid()::text, '1', 'SELECT 1');
SELECT state FROM begin_attempt('s', 'b:v1', gen_random_uuid()::text, '1');
SQL
export PSQL
# session ROLE CHANGE: logs in as login, sets the role, and makes calls after another session has run CHANGE.
session() {
    as postgres -c 'DROP ROLE IF EXISTS login, renamed' -c 'CREATE ROLE login LOGIN IN ROLE app'
    if [ "$1" = blanket ]; then as postgres -c 'GRANT blanket TO login'; fi
    output login -v role="$1" -v change="$2" -f "$WORK/session.sql"
}
as postgres -c 'CREATE ROLE blanket'

for edition in sql extension; do
    new_database "$edition"
    if [ $edition = sql ]; then install; else as tenant -c 'CREATE EXTENSION idempotency SCHEMA idempotency'; fi
    as tenant -c "SELECT grant_idempotency('app', 'use', '{*}')" >/dev/null
    is "$edition: the role is renamed" "$(session app 'ALTER ROLE app RENAME TO shop')" 'completed acquired'
    as postgres -c 'ALTER ROLE shop RENAME TO app'
    as postgres -c 'GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idempotency TO blanket'
    is "$edition: the login role is dropped" "$(session app 'DROP ROLE login')" 'completed acquired'
    for role in app NONE; do
        is "$edition: the login role is renamed under SET ROLE $role" "$(session $role 'ALTER ROLE login RENAME TO renamed')" 'completed acquired'
    done
    is "$edition: wholesale privileges give no access without the login role" "$(session blanket 'DROP ROLE login')" 42501
    is "$edition: nor under a new name" "$(session blanket 'ALTER ROLE blanket RENAME TO quilt')" 42501
    as postgres -c 'ALTER ROLE quilt RENAME TO blanket'
done
