# shellcheck shell=bash
# Many helpers have optional arguments.
# shellcheck disable=SC2120
#
# The start of the scripts in tests/hosted, which test the SQL edition. It creates the database hosted with the empty
# schema idempotency, and three roles without special privileges: tenant, app and operator.
# tenant owns the database, and is the default user. The superuser is postgres.
. tests/harness/scenario.sh
INSTALLER=sql/hosted/idempotency.sql

# results PSQL_ARGUMENT...: like 'run', but prints all rows and messages on one line, without psql's file positions.
results() { run -v VERBOSITY=terse "$@" | sed '/^$/d; s/^psql:[^ ]* //' | paste -sd ' ' -; }
# until_error PSQL_ARGUMENT...: a statement must fail. Prints the results before it, and its SQLSTATE.
until_error() { fails results "$@" -v VERBOSITY=sqlstate; }
# sqlstates ROLE STATEMENT...: runs every statement in one session, and prints the distinct SQLSTATEs. A statement that
# succeeds adds 00000.
sqlstates() {
    local statement arguments=()
    for statement in "${@:2}"; do arguments+=(-c "$statement" -c '\echo :SQLSTATE'); done
    run -U "$1" -v ON_ERROR_STOP=0 -v VERBOSITY=sqlstate -o /dev/null "${arguments[@]}" | sed 's/^ERROR:  //' | sort -u
}

# SQLSTATE 42501 does not show which check rejected a call, so the tests of privileges also compare the message.
# until_rejection COMMAND...: a psql command, such as 'run -c ...', must fail. Prints the results before the error, and
# then its SQLSTATE and message.
until_rejection() {
    fails "$@" -v VERBOSITY=verbose | sed '/^$/d; s/^psql:[^ ]* //' | paste -sd ' ' - |
        sed -E 's/ERROR:  //; s/ (DETAIL|HINT|CONTEXT|LOCATION):  .*//'
}
# rejections ROLE STATEMENT...: like 'sqlstates', but prints each SQLSTATE with its message.
rejections() {
    local statement arguments=()
    for statement in "${@:2}"; do arguments+=(-c "$statement" -c '\echo :SQLSTATE: :LAST_ERROR_MESSAGE'); done
    sql -U "$1" -v ON_ERROR_STOP=0 -o /dev/null "${arguments[@]}" 2>/dev/null | LC_ALL=C sort -u
}
# denied KIND NAME...: the server's error for each object on which a role lacks the SQL privilege.
denied() { printf "42501: permission denied for $1 %s\n" "${@:2}"; }
# no_access ROLE: the SQL edition's error for a role whose SQL privilege does not come from grant_idempotency().
no_access() { echo "42501: role \"$1\" has no access from grant_idempotency() for this call"; }
not_owner() { echo '42501: must be owner of the tables of extension "idempotency"'; }
no_scope() { echo '42501: permission denied for the scope of an idempotency key'; }

# tenant_database NAME: like 'new_database', but tenant is the owner, and the schema idempotency exists.
tenant_database() {
    PGUSER=postgres new_database "$1" tenant
    run -c 'CREATE SCHEMA idempotency' -c 'GRANT USAGE ON SCHEMA idempotency TO PUBLIC'
}
# install [PSQL_ARGUMENT...]: installs or updates the SQL edition, and prints all notices and warnings.
install() { PGOPTIONS='-c search_path=idempotency' results -f "$INSTALLER" "$@"; }
# install_edition sql|extension
install_edition() {
    if [ "$1" = sql ]; then
        check 'the SQL edition installs without a message' '' "$(install)"
    else
        run -c 'CREATE EXTENSION idempotency SCHEMA idempotency'
    fi
}
# grant ROLE ACCESS_LEVEL [ROLE ACCESS_LEVEL]...: grants each level for all scopes.
grant() { results -c "$(printf "SELECT idempotency.grant_idempotency('%s', '%s', '{*}');" "$@")"; }
problems() { run -c 'SELECT problem FROM verify_idempotency()'; }
# Prints a call, with NULL arguments, of each SECURITY DEFINER function other than the trigger functions.
definer_calls() {
    sql -c "SELECT format('SELECT FROM %s(%s)', proname,
                          (SELECT string_agg('NULL::' || t::regtype, ', ') FROM unnest(proargtypes) AS t))
              FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace AND prosecdef AND prorettype <> 'trigger'::regtype"
}

# Omits the lines with a random key, so that dumps can be compared.
dump() { "$CLUSTER_BIN/pg_dump" "$@" | grep -vE '^\\(un)?restrict '; }

# prepare_transaction NAME STATEMENTS: runs them in a prepared transaction, which keeps its locks until 'commit_prepared NAME'.
prepare_transaction() { run -c "BEGIN; $2; PREPARE TRANSACTION '$1'"; }
commit_prepared() { run -c "COMMIT PREPARED '$1'"; }
# await_lock [CONDITION]: waits until a session waits for a lock that meets the condition on pg_locks.
await_lock() { wait_for t run -c "SELECT count(*) > 0 FROM pg_locks WHERE NOT granted AND ${1:-true}"; }

run -c 'CREATE ROLE tenant LOGIN' -c 'CREATE ROLE app LOGIN' -c 'CREATE ROLE operator LOGIN'
export PGUSER=tenant PGOPTIONS='-c search_path=idempotency'
tenant_database hosted
