#!/usr/bin/env bash
# In both editions, an open session keeps its access, and gains none, when its roles are renamed or its login role is dropped.
. tests/hosted/lib/checks.sh
PGOPTIONS+=' -c client_min_messages=error'

# calls_after ROLE CHANGE [PSQL_ARGUMENT...]: connects as the new role login, and runs SET ROLE. Another session then
# runs the statement CHANGE, and the first makes two calls.
calls_after() {
    run -U postgres -c 'DROP ROLE IF EXISTS login, renamed' -c 'CREATE ROLE login LOGIN IN ROLE app'
    if [ "$1" = blanket ]; then run -U postgres -c 'GRANT blanket TO login'; fi
    results -U login "${@:3}" -c "SET ROLE $1" -c "\\! '$PSQL' -X -q -U postgres -c '$2'" \
        -c "SELECT state FROM run_sql_once('s', 'a:v1', gen_random_uuid()::text, '1', 'SELECT 1')" \
        -c "SELECT state FROM begin_attempt('s', 'b:v1', gen_random_uuid()::text, '1')"
}
run -U postgres -c 'CREATE ROLE blanket'

for edition in sql extension; do
    tenant_database $edition
    install_edition $edition
    grant app use
    check "$edition: a renamed role keeps its access" 'completed acquired' "$(calls_after app 'ALTER ROLE app RENAME TO shop')"
    run -U postgres -c 'ALTER ROLE shop RENAME TO app'

    # The role blanket may execute every function, but has no access from grant_idempotency().
    run -U postgres -c 'GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idempotency TO blanket'
    check "$edition: access survives dropping the login role" 'completed acquired' "$(calls_after app 'DROP ROLE login')"
    for role in app NONE; do
        check "$edition: access survives renaming the login role under SET ROLE $role" 'completed acquired' \
            "$(calls_after $role 'ALTER ROLE login RENAME TO renamed')"
    done
    rejection=$(no_scope)
    if [ $edition = sql ]; then rejection=$(no_access blanket); fi
    for change in 'DROP ROLE login' 'ALTER ROLE blanket RENAME TO quilt'; do
        check "$edition: blanket gains no access from $change" "ERROR:  ${rejection#42501: }" "$(fails calls_after blanket "$change")"
    done
    run -U postgres -c 'ALTER ROLE quilt RENAME TO blanket'
done
