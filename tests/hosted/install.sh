#!/usr/bin/env bash
# Checks which schema idempotency.sql installs into, that it leaves other objects unchanged, and when it fails.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

objects() { as tenant -c "SELECT count(*) FROM pg_depend WHERE refobjid = '$1'::regnamespace"; }

is 'a missing schema is an error' "$(install missing) $(install missing,public) $(objects public)" '3F000 3F000 0'
as tenant -c 'CREATE TABLE idempotency.account (name text)'
is 'an unrelated table is not adopted, and nothing is left' "$(install) $(objects idempotency)" '42P07 1'
as tenant -c 'DROP TABLE idempotency.account' -c 'CREATE FUNCTION idempotency.forget_scope(scope text) RETURNS int8 RETURN 1'
is 'an unrelated function is not replaced' "$(install) $(objects idempotency)" '42723 1'
as tenant -c 'ALTER FUNCTION idempotency.forget_scope RENAME TO idempotency_custom' -c 'GRANT CREATE ON SCHEMA idempotency TO app'
is 'a schema in which others can create objects is rejected' "$(install)" 42501
as tenant -c 'REVOKE CREATE ON SCHEMA idempotency FROM app'

install >"$WORK/concurrent" &
is 'it installs concurrently with another run' "$(install)" ''
wait
is 'the other run succeeds too' "$(cat "$WORK/concurrent")" ''
is 'other functions keep their privileges' "$(output app -c "SELECT idempotency.idempotency_custom('')")" 1
is 'it records its version' "$(output tenant -c 'SELECT idempotency.idempotency_sql_version()')" \
    "$(as tenant -c "SELECT default_version FROM pg_available_extensions WHERE name = 'idempotency'")"
is 'it finds the installation on the search_path' "$(install public,idempotency) $(objects public)" ' 0'
is 'it does not install a second copy by accident' "$(output tenant -f "$FILE") $(objects public)" ' 0'
is 'only the owner updates it' "$(output postgres -c 'SET search_path = idempotency' -f "$FILE")" 42501
is 'settings are unchanged inside the transaction and after it' \
    "$(output tenant -c BEGIN -c 'SET LOCAL search_path = idempotency' -f "$FILE" -c 'SHOW search_path' -c 'SHOW check_function_bodies' \
        -c COMMIT -c 'SELECT current_schema()')" 'idempotency on public'

as tenant -c "CREATE OR REPLACE FUNCTION idempotency.idempotency_sql_version() RETURNS text RETURN '10.0.0'"
is 'a downgrade is rejected' "$(install)" 55000
as tenant -c 'CREATE SCHEMA extension' -c 'CREATE EXTENSION idempotency SCHEMA extension'
is 'a schema with the extension is rejected' "$(install extension)" 42710

cat >"$WORK/odd.sql" <<'SQL'
SET idempotency_sql.install_schema = 'Bob''s "keys" 100%';
\i :file
SET search_path = "Bob's ""keys"" 100%";
SELECT define_operation('a:v1', retention => '1 day');
SELECT state FROM run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 1');
SELECT forget_scope('s'), purge_idempotency_batch(1), (SELECT count(*) FROM idempotency_attention);
SQL
is 'the setting creates a schema whose name needs quoting' "$(output tenant -v file="$FILE" -f "$WORK/odd.sql")" 'completed 1|0|0'
is 'it rejects the name that search_path reads as the current user' \
    "$(output tenant -c "SET idempotency_sql.install_schema = '\$user'" -f "$FILE")" 3F000
is "the setting works in a session that has loaded the extension's library" \
    "$(output postgres -c "LOAD 'idempotency'" -c 'SET ROLE tenant' -c 'SET idempotency_sql.install_schema = loaded' -f "$FILE" \
        -c "SELECT loaded.accept_message('s', 'm')")" t

as postgres -c "CREATE DATABASE latin OWNER tenant TEMPLATE template0 ENCODING 'LATIN1'"
is 'it installs in the default schema of a LATIN1 database' "$(output tenant -d latin -f "$FILE" -c "SELECT accept_message('s', chr(233))")" t

# The owner of a schema can replace any function in it, so a superuser must call none of them.
new_database trust
as tenant -c 'CREATE FUNCTION idempotency.idempotency_sql_version() RETURNS text RETURN (1 / (random() * 0)::int4)::text' \
    -c 'CREATE DOMAIN idempotency.text AS pg_catalog.text CHECK (false)'
as_superuser() { output postgres -c "SET search_path = $1" -f "$FILE"; }
is "a superuser does not install into an ordinary role's schema, and uses nothing in it" \
    "$(as_superuser idempotency) $(as_superuser 'idempotency, pg_catalog')" '42501 42501'
is "nor into the schema public of an ordinary role's database" "$(as_superuser public) $(objects public)" '42501 0'
as postgres -c 'ALTER DATABASE trust OWNER TO postgres'
is "it installs into the schema public of a superuser's database" "$(as_superuser public)$(output postgres -c 'SELECT verify_idempotency()')" ''
as postgres -c 'ALTER DATABASE trust OWNER TO tenant' -c 'GRANT CREATE ON SCHEMA public TO app, PUBLIC'
is 'verify_idempotency reports who has gained control of the schema' "$(as postgres -c 'SELECT problem FROM verify_idempotency()')" \
    'PUBLIC can create objects in schema public
app can create objects in schema public
the tables belong to a superuser, but schema public belongs to tenant'
as postgres -c "SELECT next_statement FROM verify_idempotency() WHERE problem ~ 'create'" | as postgres
is 'an update is rejected too' "$(as_superuser public)" 42501
as postgres -c 'SELECT next_statement FROM verify_idempotency()' | as postgres
is 'the reported statements repair it' "$(as_superuser public)$(output postgres -c 'SELECT verify_idempotency()')" ''
as postgres -c 'CREATE SCHEMA managed AUTHORIZATION operator' -c 'GRANT ALL ON SCHEMA managed TO tenant'
is "an ordinary role installs into another role's schema" "$(install managed)$(output tenant -c 'SELECT managed.verify_idempotency()')" ''
