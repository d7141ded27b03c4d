#!/usr/bin/env bash
# What a DBA calls works on distributed tables, or fails without a change as docs/citus.md says.
set -euo pipefail
HERE=$(dirname "${BASH_SOURCE[0]}")
# shellcheck source=/dev/null
. "$HERE/nodes.sh"
join
# Of import_requests, for a key.
arguments() { printf "'place-order:v1', \$\$VALUES ('shop', '%s', '1', %s, 200, now() - interval '100 days')\$\$" "$1" "${2:-"'2'"}"; }
records() { run -c "SELECT string_agg(request_key || ' ' || state, ', ' ORDER BY request_key) FROM idempotency_record"; }
fails() { check "KNOWN LIMIT: $1" ERROR "$(as_keeper -c "$1" | grep -o ^ERROR)"; }

check 'requests are imported before the tables are distributed' 1 "$(as_keeper -c "SELECT import_requests($(arguments old))")"
distribute
as_keeper >/dev/null <<'SQL'
INSERT INTO account VALUES (1, 1000);
SELECT debit_once(1, 'k', 1), consume_once('shop', gen_random_uuid(), 1, 1), accept_message('shop', 'm', '1');
SELECT token FROM begin_attempt('shop', 'place-order:v1', 'new', '1') \gset
SELECT complete_attempt('shop', 'place-order:v1', 'new', :'token', '2');
SELECT define_operation('place-order:v1'), alter_operation('place-order:v1', retention => '90 days');
SQL
retention="SELECT retention FROM idempotency_operations WHERE operation = 'place-order:v1'"
check 'a contract' '90 days' "$(as_keeper -c "$retention")"
check 'a record is explained' Completed "$(run -c "SELECT explain_request('shop', 'place-order:v1', 'old')" | cut -d' ' -f1)"
check 'KNOWN LIMIT: the holder of a key is not' 1 "$(run <<SQL | grep -c '^There is no record'
BEGIN;
SELECT debit_once(1, 'held', 1);
\\! "$PSQL" -XAt -d spread -c "SELECT explain_request('1', 'debit:v1', 'held')"
SQL
)"
check 'conflicts of an import' 'shop|open|it has no response' "$(as_keeper -c "SELECT * FROM find_request_import_conflicts($(arguments open NULL))")"
fails "SELECT import_requests($(arguments later))"
fails 'SELECT * FROM verify_idempotency()'
for view in idempotency_keys idempotency_attention idempotency_metrics idempotency_estimate; do fails "TABLE $view"; done

# An error as long as the coordinator still has the rows from before the distribution.
fails 'CALL purge_idempotency()'
run -c "SELECT truncate_local_data_after_distributing_table('idempotency_record')" >/dev/null
for purge in 'CALL purge_idempotency()' 'SELECT purge_idempotency_batch(10)'; do
    check "KNOWN LIMIT: $purge warns of each table" 4 "$(as_keeper -c "$purge" | grep -c '^WARNING: .* was not purged')"
done
check '  and nothing has changed' '0: new completed, old completed' "$(run -c 'SELECT sum(records_purged) FROM idempotency_purge_progress'): $(records)"
recommended 'Old records' | as_keeper
check '  old records are deleted as docs/citus.md says' 'new completed' "$(records)"

check 'a request is erased' t "$(as_keeper -c "SELECT forget_request('1', 'debit:v1', 'k')")"
check '  and its retry refused' 22023 "$(state_of "${WORKERS[0]}" "SELECT debit_once(1, 'k', 1)")"
check 'a scope is erased' 3 "$(as_keeper -c "SELECT forget_scope('shop')")"
check '  with the history of its attempts' '0: new gone' "$(run -c 'SELECT count(*) FROM idempotency_attempt_history'): $(records)"
check 'a contract is dropped' '' "$(as_keeper -c "SELECT drop_operation('place-order:v1')" -c "$retention")"

run -c 'CREATE ROLE app LOGIN'
as_keeper -c "SELECT grant_idempotency('app', 'use', scopes => '{*}')" -c 'SELECT idempotency_sync_grants()' >/dev/null
run -c 'SELECT idempotency_sync_owner()' >/dev/null
check 'a grant holds after it was repeated' '{"balance": 999}' "$(PGUSER=app run -c "SELECT debit_once(1, 'app', 1)")"
as_keeper -c "SELECT revoke_idempotency('app')" >/dev/null
check '  until it is revoked' 42501 "$(PGUSER=app state_of "${NODES[0]}" "SELECT debit_once(1, 'app', 1)")"

# The page says that all works which it does not name.
names=$(run -c "SELECT proname FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace AND obj_description(oid, 'pg_proc') !~ '^Internal: '
    UNION SELECT viewname FROM pg_views WHERE schemaname = 'idempotency'")
check "each of $(wc -w <<<"$names") public functions and views is tried in this folder" '' \
    "$(for name in $names; do grep -qw "$name" "$HERE"/*.sh || echo "$name"; done)"
echo ok
