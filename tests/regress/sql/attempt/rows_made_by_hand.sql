-- Incomplete records, as left by a partial restore or a manual INSERT. A missing token or lease never allows a caller
-- to take over or complete the attempt.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\i tests/regress/helpers/attempts.psql
\pset null ''

CREATE TABLE hand (n int, k text, attempt int, token uuid, lease_until timestamptz);
INSERT INTO hand VALUES
    (1, 'no lease', 1, :a, NULL), (2, 'no token', 1, NULL, clock_timestamp() - interval '1 hour'), (3, 'no token, live', 1, NULL, clock_timestamp() + interval '1 hour'),
    (4, 'neither', 1, NULL, NULL), (5, 'no number', NULL, :a, clock_timestamp() - interval '1 hour'), (6, 'nothing', NULL, NULL, NULL),
    (7, 'for ever', 1, :a, 'infinity');
INSERT INTO idempotency_record (scope, operation, request_key, request, attempt, token, lease_until)
    SELECT who, 'sync:v1', k, '{}', attempt, token, lease_until FROM hand, unnest('{owner,other,client,person}'::text[]) AS who;
SELECT n, k, t.short(format('SELECT * FROM renew_attempt(%L, %L, %L, %L)', 'other', 'sync:v1', k, '00000000-0000-0000-0000-000000000000')) AS renew_by_nobody,
       t.short(format('SELECT * FROM complete_attempt(%L, %L, %L, %L, %L)', 'other', 'sync:v1', k, '00000000-0000-0000-0000-000000000000', '1')) AS complete_by_nobody FROM hand ORDER BY n;
-- Although the operation is repeatable, only the expired record that has both a token and a lease is taken over. A
-- caller that presents the stored token can still complete the attempt.
CREATE TABLE seen AS SELECT n, k, t.short(format('SELECT * FROM begin_attempt(%L, %L, %L, %L)', 'other', 'sync:v1', k, '{}')) AS begin FROM hand;
SELECT n, seen.k, begin, state, lease_until <= clock_timestamp() AS ended FROM seen JOIN idempotency_record ON request_key = seen.k AND scope = 'other' ORDER BY n;
SELECT n, k, t.short(format('SELECT * FROM complete_attempt(%L, %L, %L, %L, %L)', 'owner', 'sync:v1', k, :a, '1')) AS complete FROM hand ORDER BY n;
SELECT n, k, t.short(format('SELECT * FROM reserve_request(%L, %L, %L, %L)', 'client', 'sync:v1', k, '{}')) AS reserve,
       t.short(format('SELECT * FROM run_once(%L, %L, %L, %L, %L)', 'client', 'sync:v1', k, '{}', 'pay(jsonb)')) AS run,
       t.short(format('SELECT * FROM abandon_request(%L, %L, %L)', 'client', 'sync:v1', k)) AS abandon,
       t.short(format('SELECT * FROM find_attempt(%L, %L, %L)', 'client', 'sync:v1', k)) AS find FROM hand ORDER BY n;
-- An operator can reconcile all of these records, except the one with a live lease.
SELECT n, k, t.short(format('SELECT * FROM reconcile_attempt(%L, %L, %L, %L, %L)', 'person', 'sync:v1', k, 'refused', 'made by hand')) AS reconcile FROM hand ORDER BY n;
SELECT count(*) FROM payment;
-- claim_stale_attempts() finds the records with an expired lease. The one without a token becomes unknown.
SELECT request_key, state FROM claim_stale_attempts(100) WHERE scope = 'client' ORDER BY 1;
-- A released attempt without a history is unsettled: it is neither abandoned nor repeated.
INSERT INTO idempotency_record (scope, operation, request_key, request, attempt, lease_until) VALUES ('s', 'charge:v1', 'k', '{}', 1, '-infinity');
SELECT state FROM abandon_request('s', 'charge:v1', 'k');
SELECT state, attempt FROM begin_attempt('s', 'charge:v1', 'k', '{}');
-- A tombstone or an abandoned key cannot be begun or reconciled. renew_attempt() returns its state.
INSERT INTO idempotency_record (scope, operation, request_key, state) VALUES ('s', 'charge:v1', 'gone', 'gone'), ('s', 'charge:v1', 'burnt', 'abandoned');
SELECT k, t.short(format('SELECT * FROM begin_attempt(%L, %L, %L, %L)', 's', 'charge:v1', k, '{}')) AS begin,
       t.short(format('SELECT * FROM reconcile_attempt(%L, %L, %L, %L, %L)', 's', 'charge:v1', k, 'retry', 'x')) AS reconcile,
       t.short(format('SELECT * FROM renew_attempt(%L, %L, %L, %L)', 's', 'charge:v1', k, :a)) AS renew FROM unnest('{gone,burnt}'::text[]) AS k;

DROP EXTENSION idempotency CASCADE;
