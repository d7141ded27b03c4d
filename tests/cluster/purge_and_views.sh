#!/usr/bin/env bash
# Purging, the monitoring views and verify_idempotency() on distributed tables.
. tests/cluster/nodes.sh
create_cluster
distribute_tables
run -c 'CREATE ROLE operator LOGIN' -c 'CREATE ROLE reader LOGIN'
# Uses a DateStyle and time zone whose timestamps the workers would misread if they were sent as text.
as_operator() { PGDATESTYLE='SQL, DMY' PGTZ=FAR-20 PGUSER=operator run "$@"; }
states() { as_operator -c 'SELECT state FROM idempotency_keys' | tally; }
# Prints the number of purged records.
purge_batch() { as_operator -c 'SELECT purge_idempotency_batch(10)'; }

# Each of four tables gets ten records that are retained (1 day old), ten that become tombstones (40 days) and ten that
# are deleted (70 days). The scopes are 1 to 10, and a record's key is its age. Three attempts are pending.
PGUSER=keeper setup <<'SQL'
SELECT grant_idempotency('operator', 'operate', scopes => '{*}');
SELECT grant_idempotency('reader', 'read', scopes => '{1}');
SELECT configure_operation(name, '{"retention": "30 days", "tombstone_retention": "30 days"}')
  FROM unnest('{debit:v1,consume:v1,accept:v1,pay:v1}'::text[]) AS name;
SELECT configure_operation('pay:v1', '{"repeatable": true}');
CREATE TABLE seed AS
SELECT n, days, now() - make_interval(days => days) AS at FROM generate_series(1, 10) AS n, unnest('{1,40,70}'::int[]) AS days;
INSERT INTO account SELECT DISTINCT n, 100 FROM seed;
INSERT INTO request_result SELECT n, 'debit:v1', days, '{"amount": 1}', '{"balance": 1}', at FROM seed;
INSERT INTO processed_message SELECT n, gen_random_uuid(), n, 1, NULL, at FROM seed;
INSERT INTO accepted_message SELECT n, days, '1', NULL, at FROM seed;
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, completed_at)
SELECT n, 'pay:v1', days, 'completed', '1', '1', at FROM seed;
INSERT INTO idempotency_attempt_history (scope, operation, request_key, event, attempt, role, login_role)
SELECT n, 'pay:v1', days, 'begun', 1, '', '' FROM seed;
SELECT token FROM begin_attempt('1', 'pay:v1', 'retried', '1') \gset
SELECT retry_attempt('1', 'pay:v1', 'retried', :'token');
SELECT token FROM begin_attempt('1', 'pay:v1', 'released', '1') \gset
SELECT release_attempt('1', 'pay:v1', 'released', :'token');
SELECT begin_attempt('2', 'pay:v1', 'expired', '1', lease => '1 ms');
SQL

check 'idempotency_keys lists all tables' '120 completed 3 pending' "$(states)"
check "a worker shows only the keys of the reader's scope" 'keys=14 requests=0' \
    "$(PGUSER=reader named on_worker -c 'SELECT count(*) AS keys, count(request) AS requests FROM idempotency_keys')"
check 'on a worker, the reader has access to only its scope' 'own=t every=f' "$(PGUSER=reader named on_worker \
    -c "SELECT idempotency_has_access('read', '1') AS own, idempotency_has_access('read') AS every")"
check 'the reader sees all contracts' 4 "$(PGUSER=reader count "idempotency_operations WHERE retention = '30 days'")"
check 'the metrics cover all shards' 'records=123 expired=80 days_overdue=40 stale=2 has_size=t' "$(named as_operator -c '
    SELECT sum(records) AS records, sum(expired_records) AS expired, round(min(expired_age_seconds) / 86400) AS days_overdue,
    sum(stale_attempts) AS stale, min(size_bytes) > 0 AS has_size FROM idempotency_metrics')"
attention="SELECT string_agg(COALESCE(request_key, kind), ' ' ORDER BY kind, request_key) FROM idempotency_attention"
check 'four purges and two attempts need attention' 'purge purge purge purge expired retried' "$(as_operator -c "$attention")"
check 'the reader sees only the attempt in its scope' retried "$(PGUSER=reader run -c "$attention")"
check "a worker lists an attempt's events" 'begun retried' "$(PGUSER=operator on_worker \
    -c "SELECT event FROM idempotency_attempt_events WHERE request_key = 'retried' ORDER BY happened_at" | xargs)"
as_keeper -c "SELECT grant_idempotency('app', 'read', '{*}'), grant_idempotency('app', 'operate', '{2}')"
check 'app sees only the events of scope 2' 2 "$(PGUSER=app run -c 'SELECT DISTINCT scope FROM idempotency_attempt_events')"
check_match 'a released attempt is explained' '^Attempt 1 was released\.' \
    "$(PGUSER=reader run -c "SELECT explain_request('1', 'pay:v1', 'retried')")"

check 'a batch purges max_rows records' 57 "$(as_operator -c BEGIN -c 'SELECT purge_idempotency_batch(57)' -c ROLLBACK)"
check 'a purge rolls back on all nodes' '120 completed 3 pending' "$(states)"

# Of the 80 expired records, 6 are locked, which is more than a batch of 3 holds.
hold "UPDATE idempotency_record SET hint = NULL WHERE scope IN ('1', '2', '3')"
check 'a purge skips locked records' 'NOTICE:  74 records purged' "$(as_operator -c 'CALL purge_idempotency(3)' | tail -1)"
release
check 'a worker purges the skipped records' 'NOTICE:  6 records purged' \
    "$(PGUSER=operator on "${WORKERS[1]}" -c 'CALL purge_idempotency()' | tail -1)"
check 'retained records and tombstones remain' '40 completed 40 gone 3 pending' "$(states)"
check 'only retained records keep their history' 10 "$(count "idempotency_attempt_history WHERE role = ''")"

# Simulates the rows that the extension writes for a prepared transaction on a worker.
worker=$(worker_of accepted_message late)
on "$worker" -c "INSERT INTO accepted_message VALUES ('late', 'm', '1', NULL, now() - interval '70 days');
    INSERT INTO idempotency_late_transaction VALUES (pg_current_xact_id()::xid)"
check 'an old record that has just committed is not purged' 0 "$(purge_batch)"
on_every_node -c "UPDATE idempotency_late_transaction SET seen_at = seen_at - interval '31 days'"
check 'the record is purged 31 days after its commit' 1 "$(purge_batch)"
check "the tombstone's age counts from the commit" 31 \
    "$(as_operator -c "SELECT date_part('day', now() - completed_at) FROM idempotency_keys WHERE scope = 'late'")"

# Two transactions on a worker ran for 40 days. The record's xmin is not among their IDs, as after a rewrite.
on "$worker" -c "INSERT INTO accepted_message VALUES ('late', 'rewritten', '1', NULL, now() - interval '35 days');
    INSERT INTO idempotency_late_transaction (transaction_id, started_at, seen_at)
    SELECT n::text::xid, now() - interval '40 days', now() - interval '1 day' FROM generate_series(10, 11) AS n"
expired="SELECT expired_records FROM idempotency_metrics WHERE operation = 'accept:v1'"
check 'a record that was written during a late transaction has not expired' 0 "$(as_operator -c "$expired")"
on "$worker" -c "INSERT INTO idempotency_late_transaction (transaction_id, started_at) VALUES ('20', now() - interval '36 days')"
check 'a prepared transaction that no purge has seen hides no record' 1 "$(as_operator -c "$expired")"
check 'the purge retains the rewritten record' 0 "$(purge_batch)"
check 'the worker has merged transactions 10 and 11' '10|11' "$(on "$worker" \
    -c "SELECT transaction_id, last_transaction_id FROM idempotency_late_transaction WHERE transaction_id::text::int8 < 12")"
run -c "DELETE FROM accepted_message WHERE message_id = 'rewritten'"

record_bytes="SELECT sum(citus_total_relation_size(t)) FROM unnest(
    '{idempotency_record,idempotency_attempt_history,request_result,processed_message,accepted_message}'::regclass[]) AS t"
late_bytes="SELECT sum(result::int8)
    FROM run_command_on_all_nodes('SELECT pg_total_relation_size(''idempotency.idempotency_late_transaction'')')"
check 'size_bytes counts the late transactions of all nodes, within 64 kB' t \
    "$(as_keeper -c "SELECT abs(sum(size_bytes) - ($record_bytes) - ($late_bytes)) < 65536 FROM idempotency_metrics")"

# A table is rewritten after a transaction has taken its snapshot.
hold 'SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SELECT FROM account'
as_keeper -c 'ALTER TABLE accepted_message ADD extra float8 DEFAULT random()' -c 'ALTER TABLE accepted_message DROP extra'
check 'an erasure with the old snapshot has a serialization failure' 'ERROR:  40001' \
    "$(holder_errors "SELECT forget_scope('4')")"
release

check 'a request is erased' t "$(as_operator -c "SELECT forget_request('4', 'pay:v1', '1')")"
check 'an erased record gets the current time' t "$(as_operator -c "SELECT completed_at BETWEEN now() - interval '1 hour' AND now()
    FROM idempotency_keys WHERE (scope, operation, request_key) = ('4', 'pay:v1', '1')")"

problems="SELECT table_name, problem, rows FROM verify_idempotency()"
check 'verify_idempotency() finds nothing in an intact cluster' '' "$(as_keeper -c "$problems")"
as_keeper -c 'ALTER INDEX request_result_pkey RENAME TO "Renamed key"'
as_keeper -c "$(as_keeper -c 'SELECT next_statement FROM verify_idempotency()')"
check "the advice restores a renamed key's name on every node" '' "$(on_every_node -c "$problems")"
run -c "INSERT INTO processed_message VALUES ('s', gen_random_uuid(), 999, 1)"
# Corrupts an index: rows inserted while indisready is false get no index entries.
worker=$(worker_of account 500)
index=account_pkey_$(run -c "SELECT get_shard_id_for_distribution_column('account', 500)")
on "$worker" -c "UPDATE pg_index SET indisready = false WHERE indexrelid = '$index'::regclass" \
    -c 'INSERT INTO account VALUES (500, 1)' -c "UPDATE pg_index SET indisready = true WHERE indexrelid = '$index'::regclass"
check 'verification finds problems in shards' 'account|index idempotency.account_pkey lacks entries for existing rows|1
processed_message|there is no such account|1' "$(as_keeper -c "$problems")"

# One shard gets 4200 messages, of which 4 have expired. A low fillfactor puts each row in a separate block.
as_keeper -c 'ALTER TABLE accepted_message SET (fillfactor = 10)' -c "INSERT INTO accepted_message
    SELECT 'large', n, to_jsonb(repeat('x', 700)), NULL, now() - (n % 1000 = 0)::int * interval '70 days'
    FROM generate_series(1, 4200) AS n"
check 'a second purge skips the blocks of a large shard' 'first=4 second=0 skipped=t' "$(named as_operator \
    -c 'SELECT purge_idempotency_batch(10) AS first' -c 'SELECT purge_idempotency_batch(10) AS second' \
    -c 'SELECT sum(blocks_skipped) >= 4096 AS skipped FROM idempotency_purge_progress')"
worker=$(worker_of accepted_message large)
as_keeper -c 'ANALYZE accepted_message'
bloat_query=$(sed -n '/^-- Index bloat/,/;$/p' docs/large-tables.md)
check_match "the manual's query for index bloat finds shards on a worker" 'accepted_message_pkey_[0-9]+\|' \
    "$(PGUSER=keeper on "$worker" -c "SET citus.show_shards_for_app_name_prefixes = '*'" -c "$bloat_query")"
check 'REINDEX works on the coordinator' '' \
    "$(as_keeper -c 'REINDEX INDEX CONCURRENTLY accepted_message_pkey' -c "$problems WHERE table_name = 'accepted_message'")"

# The key 'failing' reaches its third attempt, and the key 'retried' gets the verdict retry.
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
check_match 'turning reconciliation off fails' 'because 60 of its attempts' \
    "$(fails as_keeper -c "SELECT configure_operation('note:v1', '{\"reconcile\": false}')")"
PGUSER=keeper setup -c "UPDATE operation_contract SET reconcile = false WHERE operation = 'note:v1'"
check 'the attempts no longer raise an alert' 'attention=0 stale_attempts=0 needs_reconciliation=f' \
    "$(PGUSER=keeper named on_worker -c "SELECT (SELECT count(*) FROM idempotency_attention WHERE operation = 'note:v1') AS attention,
        (SELECT stale_attempts FROM idempotency_metrics WHERE operation = 'note:v1'), needs_reconciliation('note:v1')")"

# Of the 40 expired attempts, 4 are locked.
hold "UPDATE idempotency_record SET hint = NULL WHERE scope = '1'"
check 'a purge skips locked attempts' 'NOTICE:  36 records purged' "$(as_operator -c 'CALL purge_idempotency(7)' | tail -1)"
release
check 'a worker purges the skipped attempts' 4 "$(PGUSER=operator on "${WORKERS[1]}" -c 'SELECT purge_idempotency_batch(10)')"
check 'tombstones and recent attempts remain' 'state=gone count=20 days=40 state=pending count=20 days=' \
    "$(named run -c "SELECT state, count(*), max(date_part('day', now() - completed_at)) AS days
        FROM idempotency_record WHERE operation = 'note:v1' GROUP BY 1 ORDER BY 1")"
check 'only recent attempts keep their history' 20 "$(count "idempotency_attempt_history WHERE operation = 'note:v1'")"

# Released attempts ended 50 days ago, by abandon_request() or by the verdict abandoned. Unlike note:v1, bare:v1 has no
# tombstone retention.
as_keeper -c "SELECT configure_operation('bare:v1', '{\"retention\": \"30 days\"}')"
for operation in bare:v1 note:v1; do
    fenced="'1', '$operation', 'fenced'" verdict="'1', '$operation', 'verdict'"
    for key in "$fenced" "$verdict"; do as_keeper -c "SELECT release_attempt($key, token) FROM begin_attempt($key, '1')"; done
    as_keeper -c "SELECT abandon_request($fenced)" -c "SELECT reconcile_attempt($verdict, 'abandoned', 'the job')"
done
abandoned="request_key IN ('fenced', 'verdict')"
as_keeper -c "UPDATE idempotency_record SET completed_at = now() - interval '50 days' WHERE $abandoned"
check 'abandoned keys are purged' 4 "$(purge_batch)"
check 'the verdict abandoned leaves no permanent tombstone' 'bare:v1|fenced|gone note:v1|fenced|gone note:v1|verdict|gone' \
    "$(run -c "SELECT operation, request_key, state FROM idempotency_record WHERE $abandoned ORDER BY 1, 2" | xargs)"
check 'abandoned keys lose their history' 0 "$(count "idempotency_attempt_history WHERE $abandoned")"

message=$(run -c "SELECT message_id FROM processed_message WHERE subscriber = '5' AND amount = 1")
for key in "'debit:v1', '1'" "'consume:v1', '$message'" "'accept:v1', '1'" "'pay:v1', '1'"; do
    check "only the first reset finds the key $key" 'first=t second=f' \
        "$(named as_keeper -c "SELECT reset_request('5', $key) AS first" -c "SELECT reset_request('5', $key) AS second")"
done

# One shard gets more records and unfinished attempts than a statement of the purge lists.
as_keeper -c "INSERT INTO idempotency_record (scope, operation, request_key, state, attempt, lease_until, completed_at)
    SELECT 'many', 'note:v1', state || n, state, 1, at, CASE WHEN state = 'completed' THEN at END
      FROM generate_series(1, 2500) AS n, unnest('{completed,unknown}'::text[]) AS state,
           LATERAL (SELECT now() - interval '50 days') AS t (at)" -c 'SELECT reset_purge_summaries()'
check 'a large batch purges every group of a shard' 'NOTICE:  5000 records purged' \
    "$(as_operator -c 'CALL purge_idempotency(10000)' | tail -1)"
