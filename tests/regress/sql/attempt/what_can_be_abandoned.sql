-- An unfinished attempt can be canceled or erased only if every run ended with release_attempt, and none saved a
-- checkpoint. The verdict abandoned also accepts a run that may have acted, once the verdict retry has settled it.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/histories.psql
SELECT FROM configure_operation('pay:v1', '{"repeatable": true, "retention": "7 days"}');
CREATE TABLE history (n serial, key text);
INSERT INTO history (key) VALUES
    -- Nothing was done.
    ('release'), ('release release'),
    -- The attempt is not released.
    ('run'), ('expire'), ('unknown'), ('release run'), ('release expire'), ('release unknown'),
    -- The latest run or an earlier one may have acted.
    ('retry'), ('release retry'), ('retry release'), ('expire release'), ('release retry release'),
    -- The latest run or an earlier one has saved a checkpoint.
    ('checkpoint release'), ('data release'), ('checkpoint release release'), ('release checkpoint release'),
    -- An operator has found that the runs before the verdict did nothing.
    ('reconcile'), ('reconcile release'), ('rekey release'), ('reconcile retry'), ('checkpoint reconcile'),
    -- The history is missing, or lacks a run.
    ('release forget'), ('retry forget release');
UPDATE history SET key = key || ' old';
SELECT array_agg(key) AS keys FROM history \gset
CALL t.play(:'keys');

-- Returns the result or the SQLSTATE of a call, and rolls it back. Only the result "abandoned" or "true" may come with a
-- change of the record.
CREATE FUNCTION t.try(query text, key text, OUT outcome text) LANGUAGE plpgsql AS $$
DECLARE
    before CONSTANT text := (SELECT r FROM idempotency_record AS r WHERE request_key = key);
BEGIN
    SELECT COALESCE(result, code) INTO outcome FROM t.attempt(format(query, format('%L, %L, %L', 's', 'pay:v1', key)));
    ASSERT (r::text <> before) = (outcome IN ('abandoned', 'true')) FROM idempotency_record AS r WHERE request_key = key;
    RAISE SQLSTATE 'T0000';
EXCEPTION WHEN SQLSTATE 'T0000' THEN
END $$;
-- is_freed advises a recovery job that it may record the verdict abandoned.
SELECT key, t.try('SELECT state FROM abandon_request(%s)', key) AS abandon_request,
       t.try('SELECT forget_request(%s)::text', key) AS forget_request,
       t.try('SELECT state FROM reconcile_attempt(%s, ''abandoned'', ''checked'', expected_token => ' || quote_nullable(expected_token) || ')', key) AS verdict,
       is_freed
  FROM history LEFT JOIN find_recoverable_attempts('pay:v1', '0') ON request_key = key ORDER BY n;
