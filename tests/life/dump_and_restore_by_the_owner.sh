#!/usr/bin/env bash
# A database owner who is not a superuser installs, uses, dumps and restores the extension. This covers plain-text
# and custom-format dumps. Grants, contracts and records are restored, every retry is a replay, and no effect runs again.
. tests/harness/scenario.sh
# Each account receives one debit and one message.
ACCOUNTS=50
run -c 'CREATE ROLE bank_owner LOGIN; CREATE ROLE app LOGIN; CREATE ROLE clerk LOGIN; CREATE ROLE dropped'
as_owner() { PGUSER=bank_owner "$@"; }
new_database original bank_owner
as_owner sql -v accounts="$ACCOUNTS" >/dev/null <<'SQL'
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
GRANT USAGE ON SCHEMA bank TO app, clerk;
INSERT INTO bank.account SELECT n, 1000 FROM generate_series(1, :accounts) AS n;
SELECT bank.grant_idempotency('app', 'use', scopes => '{*}'),
       bank.grant_idempotency('clerk', 'use', scope_setting => 'app.tenant_id'),
       bank.grant_idempotency('clerk', 'read', scopes => '{a,"b c"}');
SELECT bank.configure_operation('pay:v1', '{"save_refusals": true, "ignored_paths": ["/at"]}'),
       bank.configure_operation('debit:v1', '{"retention": "90 days"}');
SELECT bank.configure_operation('pay:v1', '{"max_request_bytes": 4096}');
GRANT SELECT ON bank.account TO clerk;
CREATE TABLE bank.effect (n bigint GENERATED ALWAYS AS IDENTITY);
GRANT INSERT, SELECT ON bank.effect TO app;
CREATE FUNCTION bank.decline() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RAISE 'declined'; END $$;
INSERT INTO bank.idempotency_grant VALUES ('dropped', 'use', '{*}');
SQL
run -c 'DROP ROLE dropped'
# The next grant deletes the dropped role's row from idempotency_grant.
as_owner run -c "SELECT FROM bank.grant_idempotency('clerk', 'read', scopes => '{a,\"b c\"}')"

# Makes calls that store each kind of record, and prints their responses.
make_calls() {
    PGUSER=app sql -v accounts="$ACCOUNTS" <<'SQL'
SELECT string_agg(bank.debit_once(n, 'key ' || n, n)::text, ',' ORDER BY n) FROM generate_series(1, :accounts) AS n;
SELECT 'consumed=' || count(bank.consume_once('s', lpad(n::text, 32, '0')::uuid, n, 5, '{"a": 1}'))
  FROM generate_series(1, :accounts) AS n;
SELECT string_agg(concat_ws(' ', r.state, r.response, r.sqlstate), ',' ORDER BY n)
  FROM generate_series(1, 20) AS n,
       bank.run_sql_once('t' || n, 'pay:v1', 'k', jsonb_build_object('n', n, 'at', clock_timestamp()),
           'INSERT INTO bank.effect DEFAULT VALUES RETURNING n') AS r;
SELECT state, sqlstate, message FROM bank.run_sql_once('t', 'pay:v1', 'no rows', '{}', 'SELECT 1 WHERE false');
SELECT state, sqlstate, message FROM bank.run_sql_once('t', 'pay:v1', 'refused', '{}', 'SELECT bank.decline()');
SELECT state FROM bank.abandon_request('t', 'pay:v1', 'abandoned');
SELECT state FROM bank.abandon_request('1', 'debit:v1', 'abandoned');
SELECT count(*) FROM generate_series(1, 50) AS n, bank.accept_messages('s', ARRAY['m-' || n], ARRAY[to_jsonb(n)]);
SELECT state FROM bank.abandon_request('s', 'accept:v1', 'given up');
SELECT count(*) FROM generate_series(1, 5) AS n, bank.accept_positions('s', 'log/' || n, ARRAY[n]);
SQL
}
# Prints the rows, contracts, grants, privileges and owners.
database_state() {
    as_owner sql <<'SQL'
SELECT format('SELECT %L, count(*), md5(array_agg(r ORDER BY r::text)::text) FROM bank.%I AS r', name, name)
  FROM unnest('{account,request_result,processed_message,accepted_message,accepted_position,idempotency_record}'::text[])
    AS name \gexec
SELECT 'effect', count(*) FROM bank.effect;
SELECT 'contract', c::text FROM bank.operation_contract AS c ORDER BY 2;
SELECT 'grant', g.role, g.access, g.scopes, g.scope_setting FROM bank.idempotency_grant AS g
  JOIN pg_roles AS r ON r.oid = g.role ORDER BY g.role::text, g.access;
SELECT 'privilege', p.proname, p.pronargs, a.grantor::regrole, a.grantee::regrole, a.is_grantable
  FROM pg_proc AS p, aclexplode(p.proacl) AS a
 WHERE p.pronamespace = 'bank'::regnamespace ORDER BY p.proname, p.pronargs, a.grantee::regrole::text;
SELECT 'privilege', c.relname, a.grantor::regrole, a.grantee::regrole, a.privilege_type, a.is_grantable
  FROM pg_class AS c, aclexplode(c.relacl) AS a
 WHERE c.relnamespace = 'bank'::regnamespace ORDER BY c.relname, a.grantee::regrole::text, a.privilege_type;
SELECT 'owner', c.relname, pg_get_userbyid(c.relowner) FROM pg_class AS c
 WHERE c.relnamespace = 'bank'::regnamespace AND c.relkind IN ('r', 'v') ORDER BY 2;
SQL
}
first_responses=$(make_calls)
check_match 'the calls store a refusal' 'refused.*declined' "$first_responses"
check_match 'the first calls consume their messages' "consumed=$ACCOUNTS" "$first_responses"
retry_responses=$(make_calls)
check 'retries return the first responses, but consume no message' \
    "${first_responses/consumed=$ACCOUNTS/consumed=0}" "$retry_responses"
database_state >"$WORK/original"
state_changes() { database_state | differences "$WORK/original" -; }

check_restored_database() {
    local lookup="SELECT count(*) FROM bank.find_request('t1', 'pay:v1', 'k')"
    check "$PGDATABASE: the restored state equals the original" '' "$(state_changes)"
    check "$PGDATABASE: retries return the original responses" "$retry_responses" "$(make_calls)"
    check "$PGDATABASE: retries change nothing" '' "$(state_changes)"
    check "$PGDATABASE: the clerk finds a record in the scope that app.tenant_id names" 1 \
        "$(PGUSER=clerk PGOPTIONS='-c app.tenant_id=t1' run -c "$lookup")"
    check_match "$PGDATABASE: the clerk is rejected without app.tenant_id" 'permission denied for the scope' \
        "$(PGUSER=clerk fails run -c "$lookup")"
    as_owner run -c "SELECT FROM bank.revoke_idempotency('app')"
    check "$PGDATABASE: the owner can revoke a restored privilege" f \
        "$(run -c "SELECT has_function_privilege('app', 'bank.debit_once(bigint,text,bigint)', 'EXECUTE')")"
}
as_owner "$CLIENT_BIN/pg_dump" -f "$WORK/plain.sql"
as_owner "$CLIENT_BIN/pg_dump" -Fc -f "$WORK/custom.dump"
restore() { "$CLIENT_BIN/pg_restore" --exit-on-error -d "$PGDATABASE" "$@" "$WORK/custom.dump"; }

new_database plain bank_owner
as_owner sql -f "$WORK/plain.sql" >/dev/null
check_restored_database

new_database custom bank_owner
as_owner restore
check_restored_database

# A superuser must restore with --role set to the owner, because an extension belongs to the role that creates it, and
# the owner is the grantor of the dumped privileges.
new_database by_superuser bank_owner
restore --role=bank_owner
check_restored_database

as_owner run -d plain -c 'DROP EXTENSION idempotency'
check 'the owner can drop a restored extension' 0 \
    "$(run -d plain -c "SELECT count(*) FROM pg_extension WHERE extname = 'idempotency'")"
