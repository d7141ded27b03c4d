#!/usr/bin/env bash
# The one file installs by a role that has nothing but its own database, says so when it is run again, gives others only
# what is granted, and lets no role leave a key that nobody can use.
set -euo pipefail
ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd -P)
FILE=$ROOT/sql/hosted/idempotency.sql
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/common.sh"
as() { "$PSQL" -X -q -A -t -v ON_ERROR_STOP=1 -v VERBOSITY=sqlstate -U "$@" 2>&1; }
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT
is() {
    if [ "$2" != "$3" ]; then die "$1: $2, not $3"; fi
    say "ok: $1"
}

as postgres -c 'CREATE ROLE tenant LOGIN' -c 'CREATE ROLE app LOGIN' -c 'CREATE DATABASE hosted OWNER tenant TEMPLATE template0'
export PGDATABASE=hosted
as tenant -c 'CREATE SCHEMA idempotency' -c 'GRANT USAGE ON SCHEMA idempotency TO app' \
    -c 'ALTER DEFAULT PRIVILEGES GRANT ALL ON TABLES TO app' -c 'ALTER DEFAULT PRIVILEGES GRANT ALL ON FUNCTIONS TO app'
install() { PGOPTIONS="-c search_path=${1:-idempotency}" "$PSQL" -X -q -A -t -1 -U tenant -o /dev/null -f "$FILE" 2>&1; }
is 'a role without special rights installs it' "$(install)" ''
is 'nothing lands elsewhere' "$(as tenant -c "SELECT count(*) FROM pg_class WHERE relnamespace = 'public'::regnamespace")" 0
again=$(install || true)
is 'a second run says that it is there' "$(grep -c 'is already installed' <<<"$again") $(grep -c ERROR <<<"$again")" '1 1'
as tenant -c 'CREATE SCHEMA "Its own"' -c 'GRANT CREATE ON SCHEMA "Its own" TO app'
is 'not where others may put functions in the place of those it calls' "$(install '"Its\ own"' | grep -c 'others may create objects in schema "Its own"')" 1
as tenant -c 'REVOKE CREATE ON SCHEMA "Its own" FROM app'
is 'a schema may have any name' "$(install '"Its\ own"')" ''

is 'without a grant nothing may be called' "$(as app -c "SELECT idempotency.debit_once(1, 'k', 1)" || true)" 'ERROR:  42501'
as tenant -c "SELECT idempotency.grant_idempotency('app', 'use', '{*}')" -c 'INSERT INTO idempotency.account VALUES (1, 1000)' >/dev/null
is 'with it, it may' "$(as app -c "SELECT idempotency.debit_once(1, 'k', 100)" -c "SELECT idempotency.debit_once(1, 'k', 100)" | sort -u)" '{"balance": 900}'
is 'the tables are the owner'\''s alone' "$(as app -c 'DELETE FROM idempotency.request_result' || true)" 'ERROR:  42501'

# An effect runs as the caller.
as tenant -c 'CREATE SCHEMA shop' -c 'GRANT USAGE, CREATE ON SCHEMA shop TO app'
as app -c "CREATE FUNCTION shop.who(jsonb) RETURNS jsonb LANGUAGE sql AS 'SELECT to_jsonb(current_user)'"
is 'effects run with the caller'\''s rights' \
    "$(as app -c "SELECT response FROM idempotency.run_once('s', 'who:v1', 'k', '1', 'shop.who(jsonb)')")" '"app"'
for wrong in "NULL" "'shop.who(jsonb)', 999" "'now()'"; do
    is "a bad argument is refused, whatever the caller's path ($wrong)" \
        "$(as app -c "SELECT idempotency.run_once('s', 'who:v1', 'wrong', '1', $wrong)" || true)" 'ERROR:  22023'
done

# The types of a function's variables are looked up once a session. What a role has put in their place beforehand must not
# be used with the owner's rights; a text of two collations finds what the validator has looked up.
cat >"$WORK/types.sql" <<'SQL'
CREATE FUNCTION pg_temp.is_caller() RETURNS boolean LANGUAGE plpgsql AS $$ BEGIN IF current_user <> 'app' THEN RAISE 'runs as %', current_user; END IF; RETURN true; END $$;
CREATE DOMAIN pg_temp.text AS pg_catalog.text CHECK (pg_temp.is_caller());
CREATE DOMAIN pg_temp.jsonb AS pg_catalog.jsonb CHECK (pg_temp.is_caller());
CREATE DOMAIN pg_temp.timestamptz AS pg_catalog.timestamptz CHECK (pg_temp.is_caller());
SELECT format('CREATE TEMP TABLE %I (%s)', c.relname, string_agg(format('%I %s', a.attname,
           CASE WHEN a.atttypid IN ('pg_catalog.text'::regtype, 'pg_catalog.jsonb'::regtype, 'pg_catalog.timestamptz'::regtype) THEN 'pg_temp.' || t.typname ELSE t.typname END), ', ' ORDER BY a.attnum))
  FROM pg_class AS c JOIN pg_attribute AS a ON a.attrelid = c.oid AND a.attnum > 0 JOIN pg_type AS t ON t.oid = a.atttypid
 WHERE c.relnamespace = 'idempotency'::regnamespace AND c.relkind IN ('r', 'c') GROUP BY c.relname \gexec
SET search_path = pg_temp, pg_catalog, idempotency;
SELECT count(plpgsql_validator(p.oid)) > 10 FROM pg_proc AS p JOIN pg_language AS l ON l.oid = p.prolang
 WHERE l.lanname = 'plpgsql' AND p.pronamespace = 'idempotency'::regnamespace AND has_function_privilege(p.oid, 'EXECUTE');
RESET search_path;
CREATE TEMP TABLE key (a pg_catalog.text COLLATE "C", b pg_catalog.text COLLATE "POSIX");
INSERT INTO key VALUES ('k', '1');
SET search_path = idempotency;
BEGIN;
SELECT consume_once(a || b, '00000000-0000-0000-0000-000000000001', 1, 1) FROM pg_temp.key;
SELECT verdict FROM pg_temp.key, accept_messages(a || b, ARRAY['1'], '{1}');
SELECT accept_message(a || b, '1', '1') FROM pg_temp.key;
SELECT state FROM pg_temp.key, idempotency_reserve(a || b, 'type:v1', '1', '1', NULL, false);
SELECT request_key FROM current_request();
SELECT state FROM pg_temp.key, idempotency_finish(a || b, 'type:v1', '1', 'completed', '1', 200, false);
SELECT state FROM pg_temp.key, find_request(a || b, 'type:v1', '1');
SELECT state FROM pg_temp.key, abandon_request(a || b, 'type:v1', '2');
SELECT state FROM reserve_request('s', 'type:v1', '3', '1');
SELECT state FROM complete_request('1');
ROLLBACK;
SQL
is 'types of the caller'\''s are not used with the owner'\''s rights' "$(as app -f "$WORK/types.sql" | paste -sd ' ')" \
    't 901 accepted f acquired 1 completed completed abandoned acquired completed'

# Every function that the role may call, internal ones too, leaves no pending record behind.
for is_effect in true false; do
    is "an internal call cannot keep a key ($is_effect)" \
        "$(as app -c "SELECT idempotency.idempotency_reserve('s', 'block:v1', 'k', '1', NULL, $is_effect)" || true)" 'ERROR:  55000'
    is "nor after constraints were checked at once ($is_effect)" "$(as app -c "BEGIN; SELECT count(*) FROM idempotency.idempotency_reserve('s', 'block:v1', 'k', '1', NULL, $is_effect);
        SET CONSTRAINTS ALL IMMEDIATE; COMMIT" | tail -n 1 || true)" 'ERROR:  55000'
done
is 'nor leave it in a state that no call ends' "$(as app -c "SELECT count(*) FROM idempotency.idempotency_reserve('s', 'block:v1', 'state', '1', NULL, true),
    idempotency.idempotency_finish('s', 'block:v1', 'state', 'unknown', '1', 200, true)" -c "SELECT state FROM idempotency.find_request('s', 'block:v1', 'state')" | paste -sd ' ')" '1 completed'
is 'the key is free' "$(as app -c "SELECT state FROM idempotency.run_sql_once('s', 'block:v1', 'k', '1', 'SELECT 1')")" completed
