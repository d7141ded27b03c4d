#!/usr/bin/env bash
# An owner creates look-alikes of the extension's functions before CREATE EXTENSION, or while it waits for a lock. None
# may be called or bound, by the install script or by the statements that the functions build at run time.
set -euo pipefail
TESTS=$(cd "$(dirname "${BASH_SOURCE[0]}")/.." && pwd -P)
for library in ../scripts/lib/common ../scripts/lib/cluster harness/assertions upgrade/lib/owner; do
    # shellcheck source=/dev/null
    . "$TESTS/$library.sh"
done
WORK=$(mktemp -d)
on_exit rm -rf "$WORK"
sql -d postgres -c 'CREATE ROLE bank LOGIN' -c 'CREATE ROLE app'
for database in fresh before during; do sql -d postgres -c "CREATE DATABASE $database TEMPLATE template0 OWNER bank"; done
as_owner fresh -c 'CREATE EXTENSION idempotency'
list_look_alikes fresh

as_owner before -1 -f "$WORK/built_in"
as_owner before -c 'CREATE EXTENSION idempotency'
check 'the installation calls and binds no look-alike' '' "$(bound before)"

meanwhile() {
    as_owner during -1 -f "$WORK/built_in"
    is_blocked during 'ALTER SCHEMA public RENAME TO moved'
}
while_waiting during 'CREATE TABLE idempotency_record ()' 'CREATE EXTENSION idempotency' meanwhile
check '  and binds no look-alike' '' "$(bound during)"

sql -d postgres -c 'CREATE DATABASE named TEMPLATE template0 OWNER bank'
# Recent minor versions reject such a name.
check "a line break in the schema's name stays text" '' "$(as_owner named -v schema=$'x\nSELECT 1 / 0; --' 2>&1 <<'SQL' |
CREATE SCHEMA :"schema";
CREATE EXTENSION idempotency SCHEMA :"schema";
SQL
    sed '/schema: must not contain newline/d')"
# On Citus, a superuser's updates rewrite the views, whose definitions show the names that the owner has given.
as_owner before -c 'ALTER TABLE operation_contract RENAME retention TO "a public.operation_contract b"'
sql -d before -c 'SELECT idempotency_distribute_views()' >/dev/null
check_match "a column's name stays text" 'idempotency_read_distributed.*"a public.operation_contract b" interval' \
    "$(sql -d before -c "SELECT pg_get_viewdef('idempotency_operations')")"

# The calls below are not exact themselves, so only the internal functions have look-alikes.
grep -E '^CREATE \w+ public\.idempotency_' "$WORK/all" | as_owner fresh -1 -f -
check 'no look-alike is called at run time' '2 1 1 0 0' "$(as_owner fresh 2>&1 <<'SQL' | xargs
SET client_min_messages = error;
\o /dev/null
SELECT grant_idempotency('app', 'operate', '{*}'), idempotency_sync_grants(), create_provider_secret();
SELECT configure_operation('a:v1', '{"retention": "1 ms", "tombstone_retention": "100 years"}');
SELECT define_operation('b:v1'), alter_operation('b:v1', lease => '1 min'), drop_operation('b:v1');
SELECT begin_attempt('s', 'b:v1', 'k', '1'), explain_request('s', 'b:v1', 'k');
CALL import_all_requests('a:v1', $$SELECT 's', 'k1', '1'::json, '2'::text, 200::int8, '2020-01-01'::text$$);
SELECT import_requests('a:v1', $$SELECT 's', 'k2', '1'::varchar, '2'::jsonb, 200.0, now() - interval '1 day'$$);
SELECT import_messages('mailer', $$SELECT 'm', '2020-01-01'::varchar$$), rename_subscriber('mailer', 'sender');
CALL purge_idempotency();
SELECT forget_request('s', 'a:v1', 'k1'), forget_scope('other'), reset_purge_summaries(), revoke_idempotency('app');
SELECT * FROM idempotency_metrics, idempotency_operations, idempotency_estimate, idempotency_purge_progress;
\o
SELECT count(*) FROM idempotency_keys WHERE operation = 'a:v1' AND state = 'gone';
SELECT count(*) FROM idempotency_keys WHERE scope = 'sender';
SELECT count(*) FROM idempotency_keys WHERE operation = 'b:v1';
SELECT count(*) FROM idempotency_attention WHERE request_key IS NOT NULL;
SELECT count(*) FROM verify_idempotency();
SQL
)"
echo ok
