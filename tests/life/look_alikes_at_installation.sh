#!/usr/bin/env bash
# An owner creates look-alikes of the extension's functions before CREATE EXTENSION, or while it waits for a lock. None
# may be called or bound, by the install script or by the statements that the functions build at run time.
# A look-alike has the name of a real function with other argument types, and raises an error when it is called.
. tests/harness/scenario.sh
. tests/upgrade/lib/owner.sh
run -c 'CREATE ROLE bank LOGIN' -c 'CREATE ROLE app'
for database in fresh before during line_break; do new_database $database bank; done
as_owner fresh -c 'CREATE EXTENSION idempotency'
# Writes the definitions to WORK/all, and those that can exist without the extension to WORK/built_in.
list_look_alikes fresh

check_existing_look_alikes() {
    as_owner before -1 -f "$WORK/built_in"
    as_owner before -c 'CREATE EXTENSION idempotency'
    check 'the installation calls and binds no existing look-alike' '' "$(bound before)"
}

# An uncommitted table with the name of one of the extension's tables makes the installation wait.
change_schema() {
    as_owner during -1 -f "$WORK/built_in"
    is_blocked during 'ALTER SCHEMA public RENAME TO moved'
}
check_look_alikes_created_during_a_wait() {
    while_waiting during 'CREATE TABLE idempotency_record ()' 'CREATE EXTENSION idempotency' change_schema
    check 'the installation binds no look-alike created while it waited' '' "$(bound during)"
}

# The installation either succeeds silently or, on recent minor versions, PostgreSQL rejects the schema's name.
check_line_break_in_the_schema_name() {
    schema=$'"x\nSELECT 1 / 0; --"'
    as_owner line_break -c "CREATE SCHEMA $schema"
    output=$(as_owner line_break -c "CREATE EXTENSION idempotency SCHEMA $schema" 2>&1 || true)
    check "the text after a line break in the schema's name is not executed" '' \
        "$(matching -v 'schema: must not contain newline' <<<"$output")"
}

# On Citus, a superuser's updates rewrite the views, whose definitions show the names that the owner has given.
check_rewritten_views() {
    as_owner before -c 'ALTER TABLE operation_contract RENAME retention TO "a public.operation_contract b"'
    sql -d before -c 'SELECT idempotency_distribute_views()' >/dev/null
    check_match "rewriting a view preserves a column name that contains a table's name" \
        'idempotency_read_distributed.*"a public.operation_contract b" interval' \
        "$(sql -d before -c "SELECT pg_get_viewdef('idempotency_operations')")"
}

# Only the internal functions get look-alikes here, because the test's own calls do not have exact argument types.
check_statements_built_at_run_time() {
    grep -E '^CREATE \w+ public\.idempotency_' "$WORK/all" | as_owner fresh -1 -f -
    as_owner fresh >"$WORK/counts" 2>&1 <<'SQL'
SET client_min_messages = error;
\o /dev/null
SELECT grant_idempotency('app', 'operate', '{*}'), idempotency_sync_grants(), create_provider_secret();
SELECT configure_operation('a:v1', '{"retention": "1 ms", "tombstone_retention": "100 years"}');
SELECT configure_operation('b:v1', '{"lease": "1 min"}'), drop_operation('b:v1');
SELECT begin_attempt('s', 'b:v1', 'k', '1'), explain_request('s', 'b:v1', 'k');
CALL import_all_requests('a:v1', $$SELECT 's', 'k1', '1'::json, '2'::text, 200::int8, '2020-01-01'::text$$);
SELECT import_requests('a:v1', $$SELECT 's', 'k2', '1'::varchar, '2'::jsonb, 200.0, now() - interval '1 day'$$);
SELECT import_messages('mailer', $$SELECT 'm', '2020-01-01'::varchar$$), rename_subscriber('mailer', 'sender');
CALL purge_idempotency();
SELECT forget_request('s', 'a:v1', 'k1'), forget_scope('other'), reset_purge_summaries(), revoke_idempotency('app');
SELECT * FROM idempotency_metrics, idempotency_operations, idempotency_estimate, idempotency_purge_progress;
\o
SELECT 'tombstones=' || count(*) FROM idempotency_keys WHERE operation = 'a:v1' AND state = 'gone';
SELECT 'messages=' || count(*) FROM idempotency_keys WHERE scope = 'sender';
SELECT 'attempts=' || count(*) FROM idempotency_keys WHERE operation = 'b:v1';
SELECT 'need_attention=' || count(*) FROM idempotency_attention WHERE request_key IS NOT NULL;
SELECT 'problems=' || count(*) FROM verify_idempotency();
SQL
    check 'the functions do their work without calling a look-alike' \
        'tombstones=2 messages=1 attempts=1 need_attention=0 problems=0' "$(xargs <"$WORK/counts")"
}

check_existing_look_alikes
check_look_alikes_created_during_a_wait
check_line_break_in_the_schema_name
check_rewritten_views
check_statements_built_at_run_time
