#!/usr/bin/env bash
# Purging, the monitoring views and verify_idempotency() on distributed tables.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute_tables
run -c 'CREATE ROLE operator LOGIN' -c 'CREATE ROLE reader LOGIN'
# Uses a DateStyle and time zone whose timestamps the workers would misread if they were sent as text.
as_operator() { PGDATESTYLE='SQL, DMY' PGTZ=Asia/Kolkata PGUSER=operator run "$@"; }
states() { as_operator -c "SELECT string_agg(concat(state, ' ', n), ', ' ORDER BY state) FROM (SELECT state, count(*) FROM idempotency_keys GROUP BY 1) AS k (state, n)"; }

# Each table gets ten records that are retained, ten that become tombstones and ten that are deleted.
PGUSER=keeper setup <<'SQL'
SELECT grant_idempotency('operator', 'operate', scopes => '{*}');
SELECT grant_idempotency('reader', 'read', scopes => '{1}');
SELECT define_operation(name, retention => '30 days', tombstone_retention => '30 days') FROM unnest('{debit:v1,consume:v1,accept:v1,pay:v1}'::text[]) AS name;
SELECT alter_operation('pay:v1', repeatable => true);
CREATE TABLE seed AS SELECT n, days, now() - make_interval(days => days) AS at FROM generate_series(1, 10) AS n, unnest('{1,40,70}'::int[]) AS days;
INSERT INTO account SELECT DISTINCT n, 100 FROM seed;
INSERT INTO request_result SELECT n, 'debit:v1', days, '{"amount": 1}', '{"balance": 1}', at FROM seed;
INSERT INTO processed_message SELECT n, gen_random_uuid(), n, 1, NULL, at FROM seed;
INSERT INTO accepted_message SELECT n, days, '1', NULL, at FROM seed;
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at) SELECT n, 'pay:v1', days, 'completed', '1', '1', at FROM seed;
INSERT INTO idempotency_attempt_history (scope, operation, request_key, event, attempt, role, login_role) SELECT n, 'pay:v1', days, 'begun', 1, '', '' FROM seed;
SELECT token FROM begin_attempt('1', 'pay:v1', 'retried', '1') \gset
SELECT retry_attempt('1', 'pay:v1', 'retried', :'token');
SELECT token FROM begin_attempt('1', 'pay:v1', 'released', '1') \gset
SELECT release_attempt('1', 'pay:v1', 'released', :'token');
SELECT begin_attempt('2', 'pay:v1', 'expired', '1', lease => '1 ms');
SQL

check 'idempotency_keys lists all tables' 'completed 120, pending 3' "$(states)"
check '  and applies grants, on a worker too' '14|0' "$(PGUSER=reader on "${WORKERS[0]}" -c 'SELECT count(*), count(request) FROM idempotency_keys')"
check 'idempotency_operations' 4 "$(PGUSER=reader run -c "SELECT count(*) FROM idempotency_operations WHERE retention = '30 days'")"
check 'idempotency_metrics' '123|80|40|2|t' "$(as_operator -c 'SELECT sum(records), sum(expired_records), round(min(expired_age_seconds) / 86400),
    sum(stale_attempts), min(size_bytes) > 0 FROM idempotency_metrics')"
attention="SELECT string_agg(COALESCE(request_key, kind), ' ' ORDER BY kind, request_key) FROM idempotency_attention"
check 'idempotency_attention' 'purge purge purge purge expired retried' "$(as_operator -c "$attention")"
check '  applies grants' retried "$(PGUSER=reader run -c "$attention")"
check 'idempotency_attempt_events' 'begun retried' "$(PGUSER=operator on "${WORKERS[0]}" \
    -c "SELECT event FROM idempotency_attempt_events WHERE request_key = 'retried' ORDER BY happened_at" | xargs)"
as_keeper -c "SELECT grant_idempotency('app', 'read', '{*}'), grant_idempotency('app', 'operate', '{2}')"
check '  applies grants' 2 "$(PGUSER=app run -c 'SELECT DISTINCT scope FROM idempotency_attempt_events')"
check 'a released attempt is explained' 'Attempt 1 was released' \
    "$(PGUSER=reader run -c "SELECT split_part(line, '.', 1) FROM explain_request('1', 'pay:v1', 'retried') AS line LIMIT 1")"

check 'a batch purges max_rows records' 57 "$(as_operator -c BEGIN -c 'SELECT purge_idempotency_batch(57)' -c ROLLBACK)"
check '  and rolls back on all nodes' 'completed 120, pending 3' "$(states)"
hold "UPDATE idempotency_record SET hint = NULL WHERE scope IN ('1', '2', '3')"
check 'more locked records than a batch holds are skipped' 'NOTICE:  74 records purged' "$(as_operator -c 'CALL purge_idempotency(3)' | tail -1)"
release
check '  and purged later, from any node' 'NOTICE:  6 records purged' "$(PGUSER=operator on "${WORKERS[1]}" -c 'CALL purge_idempotency()' | tail -1)"
check 'retained records and tombstones remain' 'completed 40, gone 40, pending 3' "$(states)"
check '  and the history of retained records' 10 "$(run -c "SELECT count(*) FROM idempotency_attempt_history WHERE role = ''")"

# Simulates the rows that the extension writes for a prepared transaction on a worker.
on "$(worker_of accepted_message late)" -c "INSERT INTO accepted_message VALUES ('late', 'm', '1', NULL, now() - interval '70 days');
    INSERT INTO idempotency_late_transaction VALUES (pg_current_xact_id()::xid)"
check 'retention counts from a late commit on a worker' 0 "$(as_operator -c 'SELECT purge_idempotency_batch(10)')"
on_every_node -c "UPDATE idempotency_late_transaction SET seen_at = seen_at - interval '31 days'"
check '  and its tombstone gets that time' $'1\n31' "$(as_operator -c 'SELECT purge_idempotency_batch(10)' \
    -c "SELECT date_part('day', now() - completed_at) FROM idempotency_keys WHERE scope = 'late'")"

# Two transactions on a worker ran for 40 days. The record's xmin is not among their IDs, as after a rewrite.
worker=$(worker_of accepted_message late)
on "$worker" -c "INSERT INTO accepted_message VALUES ('late', 'rewritten', '1', NULL, now() - interval '35 days');
    INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
    SELECT n::text::xid, now() - interval '40 days', now() - interval '1 day' FROM generate_series(10, 11) AS n"
expired="SELECT expired_records FROM idempotency_metrics WHERE operation = 'accept:v1'"
check 'a record that was written during a late transaction has not expired' 0 "$(as_operator -c "$expired")"
on "$worker" -c "INSERT INTO idempotency_late_transaction (transaction_id, started_at) VALUES ('20', now() - interval '36 days')"
check '  but a prepared transaction that no purge has seen hides no record' 1 "$(as_operator -c "$expired")"
check '  and the record is retained' 0 "$(as_operator -c 'SELECT purge_idempotency_batch(10)')"
check '  and the worker has merged the transactions' '10|11' \
    "$(on "$worker" -c "SELECT transaction_id, last_transaction_id FROM idempotency_late_transaction WHERE transaction_id::text::int8 < 12")"
run -c "DELETE FROM accepted_message WHERE message_id = 'rewritten'"
check 'size_bytes counts the late transactions of all nodes' t "$(as_keeper -c "SELECT abs(sum(size_bytes) - (
    SELECT sum(citus_total_relation_size(t)) FROM unnest('{idempotency_record,idempotency_attempt_history,request_result,processed_message,accepted_message}'::regclass[]) AS t) - (
    SELECT sum(result::int8) FROM run_command_on_all_nodes('SELECT pg_total_relation_size(''idempotency.idempotency_late_transaction'')'))) < 65536 FROM idempotency_metrics")"
hold 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM account'
as_keeper -c 'ALTER TABLE accepted_message ADD extra float8 DEFAULT random()' -c 'ALTER TABLE accepted_message DROP extra'
release "SELECT forget_scope('4')"
check 'an erasure fails if its snapshot is older than a rewrite' 40001 "$RELEASED"

check 'an erased record gets the current time' $'t\nt' "$(as_operator -c "SELECT forget_request('4', 'pay:v1', '1')" -c "SELECT
    completed_at BETWEEN now() - interval '1 hour' AND now() FROM idempotency_keys WHERE (scope, operation, request_key) = ('4', 'pay:v1', '1')")"

problems="SELECT table_name, problem, rows FROM verify_idempotency()"
check 'verify_idempotency() finds nothing in an intact cluster' '' "$(as_keeper -c "$problems")"
run -c "INSERT INTO processed_message VALUES ('s', gen_random_uuid(), 999, 1)"
# Corrupts an index: rows inserted while indisready is false get no index entries.
worker=$(worker_of account 500)
index=account_pkey_$(run -c "SELECT get_shard_id_for_distribution_column('account', 500)")
on "$worker" -c "UPDATE pg_index SET indisready = false WHERE indexrelid = '$index'::regclass" -c 'INSERT INTO account VALUES (500, 1)' \
    -c "UPDATE pg_index SET indisready = true WHERE indexrelid = '$index'::regclass"
check '  and finds problems in shards' \
    $'account|index idempotency.account_pkey lacks entries for existing rows|1\nprocessed_message|there is no such account|1' "$(as_keeper -c "$problems")"

# A low fillfactor puts each row in a separate block.
as_keeper -c 'ALTER TABLE accepted_message SET (fillfactor = 10)' -c "INSERT INTO accepted_message
    SELECT 'large', n, to_jsonb(repeat('x', 700)), NULL, now() - (n % 1000 = 0)::int * interval '70 days' FROM generate_series(1, 4200) AS n"
check 'blocks of a large shard are skipped' $'4\n0\nt' "$(as_operator -c 'SELECT purge_idempotency_batch(10)' -c 'SELECT purge_idempotency_batch(10)' \
    -c 'SELECT sum(blocks_skipped) >= 4096 FROM idempotency_purge_progress')"
worker=$(worker_of accepted_message large)
as_keeper -c 'ANALYZE accepted_message'
check_match "the manual's query for index bloat finds shards on a worker" 'accepted_message_pkey_[0-9]+\|' "$(PGUSER=keeper on "$worker" \
    -c "SET citus.show_shards_for_app_name_prefixes = '*'" -c "$(sed -n '/^-- Index bloat/,/;$/p' "$(dirname "${BASH_SOURCE[0]}")/../../docs/large-tables.md")")"
check '  and REINDEX runs on the coordinator' '' "$(as_keeper -c 'REINDEX INDEX CONCURRENTLY accepted_message_pkey' -c "$problems WHERE table_name = 'accepted_message'")"

PGUSER=keeper setup <<'SQL'
SELECT token FROM begin_attempt('3', 'pay:v1', 'failing', '1') \gset
SELECT retry_attempt('3', 'pay:v1', 'failing', :'token');
SELECT token FROM begin_attempt('3', 'pay:v1', 'failing', '1') \gset
SELECT retry_attempt('3', 'pay:v1', 'failing', :'token');
SELECT begin_attempt('3', 'pay:v1', 'failing', '1', '1 hour');
SELECT reconcile_attempt('1', 'pay:v1', 'retried', 'retry', 'not charged');
SQL
check 'an attempt that keeps failing is listed' retrying "$(as_operator -c "SELECT kind FROM idempotency_attention WHERE scope = '3'")"
verdict=$(as_operator -c "SELECT entry_id FROM idempotency_attempt_events WHERE event = 'reconciled_retry'")
check 'the verdict retry can be replaced' refused "$(as_operator -c "SELECT state
    FROM reconcile_attempt('1', 'pay:v1', 'retried', 'refused', 'never returned', expected_token => '$verdict')")"

# In each of ten scopes, attempts that nobody reconciles have ended 1, 40 and 70 days ago, by a crash and by a release.
PGUSER=keeper setup <<'SQL'
SELECT configure_operation('note:v1', '{"retention": "30 days", "tombstone_retention": "30 days"}');
INSERT INTO idempotency_record (scope, operation, request_key, request, attempt, token, lease_until, created_at)
SELECT n, 'note:v1', days || kind, '1', 1, CASE kind WHEN 'crashed' THEN gen_random_uuid() END,
       CASE kind WHEN 'crashed' THEN at ELSE '-infinity' END, now() - interval '1 year'
  FROM seed, unnest('{crashed,released}'::text[]) AS kind;
INSERT INTO idempotency_attempt_history (scope, operation, request_key, happened_at, event, attempt, role, login_role)
SELECT n, 'note:v1', days || kind, at, 'begun', 1, '', '' FROM seed, unnest('{crashed,released}'::text[]) AS kind;
SQL
check_match 'turning reconciliation off warns' 'Affected attempts: 60' \
    "$(as_keeper -c "SELECT configure_operation('note:v1', '{\"reconcile\": false}')" | grep DETAIL)"
check '  and ends the alert' '0|0|f' "$(PGUSER=keeper on "${WORKERS[0]}" -c "SELECT
    (SELECT count(*) FROM idempotency_attention WHERE operation = 'note:v1'),
    (SELECT stale_attempts FROM idempotency_metrics WHERE operation = 'note:v1'), needs_reconciliation('note:v1')")"
hold "UPDATE idempotency_record SET hint = NULL WHERE scope = '1'"
check '  and the purge skips locked attempts' 'NOTICE:  36 records purged' "$(as_operator -c 'CALL purge_idempotency(7)' | tail -1)"
release
check '  and removes them later, from any node' 4 "$(PGUSER=operator on "${WORKERS[1]}" -c 'SELECT purge_idempotency_batch(10)')"
check '  and keeps recent attempts and tombstones' $'gone|20|40\npending|20|\n20' "$(run -c "SELECT state, count(*),
    max(date_part('day', now() - completed_at)) FROM idempotency_record WHERE operation = 'note:v1' GROUP BY 1 ORDER BY 1" \
    -c "SELECT count(*) FROM idempotency_attempt_history WHERE operation = 'note:v1'")"

# Released attempts end by the verdict abandoned or by abandon_request(), with and without a tombstone retention.
PGUSER=keeper setup <<'SQL'
SELECT configure_operation('bare:v1', '{"retention": "30 days"}');
SELECT format('SELECT release_attempt(%1$s, token) FROM begin_attempt(%1$s, ''1'')', key),
       CASE kind WHEN 'fenced' THEN format('SELECT abandon_request(%s)', key)
                 ELSE format('SELECT reconcile_attempt(%s, ''abandoned'', ''the job'')', key) END
  FROM unnest('{bare:v1,note:v1}'::text[]) AS operation, unnest('{fenced,verdict}'::text[]) AS kind,
       format('''1'', %L, %L', operation, kind) AS key \gexec
UPDATE idempotency_record SET completed_at = now() - interval '50 days' WHERE request_key IN ('fenced', 'verdict');
SQL
check 'the verdict abandoned leaves no permanent tombstone' $'4\nbare:v1|fenced|gone\nnote:v1|fenced|gone\nnote:v1|verdict|gone\n0' "$(
    as_operator -c 'SELECT purge_idempotency_batch(10)'
    run -c "SELECT operation, request_key, state FROM idempotency_record WHERE request_key IN ('fenced', 'verdict') ORDER BY 1, 2" \
        -c "SELECT count(*) FROM idempotency_attempt_history WHERE request_key IN ('fenced', 'verdict')")"

message=$(run -c "SELECT message_id FROM processed_message WHERE subscriber = '5' AND amount = 1")
for key in "'debit:v1', '1'" "'consume:v1', '$message'" "'accept:v1', '1'" "'pay:v1', '1'"; do
    check "reset_request('5', $key)" 't f' "$(as_keeper -c "SELECT reset_request('5', $key)" -c "SELECT reset_request('5', $key)" | xargs)"
done
echo ok
