-- The provider key lets an external service recognize retries. It is derived from the scope, operation, request key and
-- a per-database secret.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql

DELETE FROM idempotency_provider_secret;
CREATE TABLE sent (n serial, provider_key text);
-- Ten attempts of one request receive the same provider key, which is formatted as a UUID and stored in the record.
INSERT INTO sent (provider_key) SELECT provider_key FROM begin_attempt('s', 'sync:v1', 'k', '{}', :now);
SELECT format($$INSERT INTO sent (provider_key) SELECT provider_key FROM begin_attempt('s', 'sync:v1', 'k', '{}', '1 microsecond') RETURNING %s AS try$$, n) FROM generate_series(2, 10) AS n
\gexec
SELECT count(*), count(DISTINCT provider_key) AS keys, min(provider_key) ~ '^[0-9a-f]{8}-[0-9a-f]{4}-8[0-9a-f]{3}-[89ab][0-9a-f]{3}-[0-9a-f]{12}$' AS like_a_uuid,
       bool_and(octet_length(provider_key) = 36) AS octets, bool_and(provider_key = r.provider_key) AS stored
  FROM sent JOIN idempotency_record AS r USING (provider_key);
SELECT count(*) FROM idempotency_provider_secret;
-- Another scope, operation or key gives another provider key, even if their concatenation is the same. A request whose
-- record was deleted receives its previous provider key.
SELECT count(DISTINCT b.provider_key) FROM (VALUES ('s', 'sync:v1', 'k2'), ('s2', 'sync:v1', 'k'), ('s', 'charge:v1', 'k'), ('sk', 'sync:v1', '2'), ('s', 'sync:v12', 'k')) AS v (s, o, k), begin_attempt(s, o, k, '{}') AS b
 WHERE b.provider_key <> (SELECT min(provider_key) FROM sent);
DELETE FROM idempotency_record WHERE request_key = 'k' AND operation = 'sync:v1' AND scope = 's';
SELECT provider_key = (SELECT min(provider_key) FROM sent) AS the_same FROM begin_attempt('s', 'sync:v1', 'k', '{}', :now, :a);

-- A provider may replay a stored failure. The verdict 'retry' keeps the provider key, unless new_provider_key is set,
-- which generates a different one each time.
SELECT state FROM begin_attempt('s', 'charge:v1', 'failed', '{}', :now, :a);
SELECT provider_key AS first FROM find_attempt('s', 'charge:v1', 'failed') \gset
SELECT state, provider_key = :'first' AS kept FROM reconcile_attempt('s', 'charge:v1', 'failed', 'retry', 'not there');
SELECT state, provider_key = :'first' AS kept FROM begin_attempt('s', 'charge:v1', 'failed', '{}', :now);
SELECT state, provider_key = :'first' AS kept FROM reconcile_attempt('s', 'charge:v1', 'failed', 'retry', 'the provider repeats its failure', new_provider_key => true);
SELECT state, provider_key = :'first' AS kept, provider_key AS second FROM begin_attempt('s', 'charge:v1', 'failed', '{}', :now) \gset
SELECT :'state', :'kept';
SELECT provider_key IN (:'first', :'second') AS known FROM reconcile_attempt('s', 'charge:v1', 'failed', 'retry', 'again', new_provider_key => true);

-- After deleting the secret and the provider keys of unfinished attempts, as recommended for a copy of a database, the
-- next attempt creates a new secret and receives a new provider key.
DELETE FROM idempotency_provider_secret;
UPDATE idempotency_record SET provider_key = NULL WHERE lease_until IS NOT NULL;
SELECT state, provider_key = (SELECT min(provider_key) FROM sent) AS the_same, length(provider_key) FROM begin_attempt('s', 'sync:v1', 'k', '{}');
SELECT count(*) FROM idempotency_provider_secret;
-- The table can hold only one secret, and a rolled-back first attempt leaves none.
SELECT a.code, a.reason FROM t.attempt('INSERT INTO idempotency_provider_secret DEFAULT VALUES') AS a;
SELECT a.code, a.reason FROM t.attempt('INSERT INTO idempotency_provider_secret (only_one) VALUES (false)') AS a;
DELETE FROM idempotency_provider_secret;
BEGIN;
SELECT state FROM begin_attempt('s', 'sync:v1', 'rolled back', '{}');
ROLLBACK;
SELECT count(*) FROM idempotency_provider_secret;

DROP EXTENSION idempotency CASCADE;
