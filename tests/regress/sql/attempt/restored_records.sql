-- A record is restored from a backup taken before a takeover. The worker at the time of the backup can complete the
-- attempt, and later workers cannot.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\pset null ''
CREATE TABLE backup (LIKE idempotency_record);
CREATE FUNCTION restore() RETURNS void LANGUAGE sql AS $$
    DELETE FROM idempotency_record;
    INSERT INTO idempotency_record TABLE backup;
$$;

SELECT state FROM begin_attempt('s', 'sync:v1', 'k', '{}', :now, :a);
INSERT INTO backup TABLE idempotency_record;
SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '{}', token => :b);
SELECT restore();
-- The takeover's token is stale after the restore, even once a new takeover has reused attempt number 2.
SELECT n, t.short(statement) FROM (VALUES
    (1, $$SELECT * FROM complete_attempt('s', 'sync:v1', 'k', 'bbbbbbbb-0000-4000-8000-000000000000', '1')$$),
    (2, $$SELECT * FROM begin_attempt('s', 'sync:v1', 'k', '{}', token => 'bbbbbbbb-0000-4000-8000-000000000000')$$)) AS v (n, statement) ORDER BY n;
SELECT state, attempt FROM begin_attempt('s', 'sync:v1', 'k', '{}', token => :c);
SELECT t.short($$SELECT * FROM complete_attempt('s', 'sync:v1', 'k', 'bbbbbbbb-0000-4000-8000-000000000000', '1')$$),
       t.short($$SELECT * FROM complete_attempt('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', '1')$$);
SELECT restore();
SELECT state, attempt FROM complete_attempt('s', 'sync:v1', 'k', :a, '1');

-- A restore also undoes mark_attempt_unknown(). The worker can call it again with another note, and only that note is
-- then accepted as a retry.
SELECT restore();
SELECT state FROM mark_attempt_unknown('s', 'sync:v1', 'k', :a, 'no reply in 30 s');
SELECT restore();
SELECT state FROM mark_attempt_unknown('s', 'sync:v1', 'k', :a, 'connection reset');
SELECT state FROM mark_attempt_unknown('s', 'sync:v1', 'k', :a, 'connection reset');
SELECT t.short($$SELECT * FROM mark_attempt_unknown('s', 'sync:v1', 'k', 'aaaaaaaa-0000-4000-8000-000000000000', 'no reply in 30 s')$$);

DROP EXTENSION idempotency CASCADE;
