-- A seeded random walk of calls, passing days, purges and changes of the contract agrees with a model. The model counts
-- in hours. The lease is 30, the retention 60 and the tombstone retention 48, so no deadline falls on a whole day.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/time.psql
SET client_min_messages = error;
SELECT configure_operation('walk:v1', '{"lease": "30 hours", "retention": "60 hours", "reconcile": false}');
CREATE TABLE t.world AS SELECT 0 AS hour, false AS reconciles, false AS repeats, false AS has_tombstones;
-- ended is the end of the lease, or the time of the release or completion. token is that of the latest worker, and
-- first_token that of the first run.
CREATE TABLE t.model (key text PRIMARY KEY, state text, ended int, is_unsettled bool, token uuid, is_token_valid bool,
                      first_token uuid, has_history bool);
CREATE TABLE t.covered (what text);

CREATE FUNCTION t.pick(step int, salt text, choices text[]) RETURNS text LANGUAGE sql
RETURN choices[1 + ('x' || left(md5(salt || step), 7))::bit(28)::int % cardinality(choices)];
CREATE FUNCTION t.expect(what text, actual anyelement, expected anyelement) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF actual IS DISTINCT FROM expected THEN
        RAISE '% is %, but the model has %', what, actual, expected;
    END IF;
END $$;

CREATE FUNCTION t.call(action text, k text, new_token uuid) RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    w t.world := (SELECT w FROM t.world AS w);
    m t.model := (SELECT m FROM t.model AS m WHERE m.key = k);
    is_running bool := m.state = 'pending' AND m.ended > w.hour;
    is_owned bool := m.state IN ('pending', 'unknown') AND m.is_token_valid;
    acquires bool := m.state IS NULL OR m.state = 'pending' AND NOT is_running AND w.repeats
                     OR m.state = 'released' AND (w.repeats OR NOT m.is_unsettled);
    old t.model := m;
    result text := (t.attempt(format(CASE action
        WHEN 'old token' THEN $c$SELECT state FROM begin_attempt('s', 'walk:v1', %1$L, '1', token => %4$L)$c$
        WHEN 'begin' THEN $c$SELECT state FROM begin_attempt('s', 'walk:v1', %1$L, '1', token => %3$L)$c$
        WHEN 'fail' THEN $c$SELECT state FROM fail_attempt('s', 'walk:v1', %L, %L)$c$
        WHEN 'release' THEN $c$SELECT state FROM release_attempt('s', 'walk:v1', %L, %L)$c$
        WHEN 'complete' THEN $c$SELECT state FROM complete_attempt('s', 'walk:v1', %L, %L, '1')$c$
        WHEN 'verdict' THEN $c$SELECT state FROM reconcile_attempt('s', 'walk:v1', %L, 'completed', 'found', '1')$c$
        END, k, COALESCE(m.token, new_token), new_token, m.first_token))).result;
BEGIN
    -- The first run's token never acquires the key again, whatever the contract said when that run began.
    IF action = 'old token' THEN
        INSERT INTO t.covered SELECT 'old token rejected' WHERE acquires;
    END IF;
    PERFORM t.expect('permission to run', result IS NOT DISTINCT FROM 'acquired', action = 'begin' AND acquires);
    IF action = 'begin' AND acquires THEN
        m := (k, 'pending', w.hour + 30, (m.state = 'pending' OR m.is_unsettled) IS TRUE, new_token, true,
              COALESCE(m.first_token, new_token), m.has_history);
    ELSIF action IN ('begin', 'old token') AND m.state IN ('pending', 'released') AND NOT (is_running OR acquires) THEN
        m.state := 'unknown';
    ELSIF action = 'fail' AND m.state = 'pending' AND w.repeats OR action = 'release' AND m.state = 'pending' THEN
        m := (k, 'released', w.hour, m.is_unsettled OR action = 'fail', m.token, false, m.first_token, true);
    ELSIF action = 'fail' AND is_owned THEN
        m.state := 'unknown';
        m.ended := LEAST(m.ended, w.hour);
    ELSIF action = 'complete' AND is_owned
          OR action = 'verdict' AND m.state IN ('pending', 'released', 'unknown') AND NOT is_running THEN
        m.state := 'completed';
        m.ended := w.hour;
    END IF;
    -- Without reconciliation, the beginning of the first run and its direct completion leave no history.
    m.has_history := old.has_history IS TRUE OR (m.state, m.token) IS DISTINCT FROM (old.state, old.token)
                     AND (w.reconciles OR old.state IS NOT NULL AND action <> 'complete');
    DELETE FROM t.model WHERE key = k;
    INSERT INTO t.model SELECT m.* WHERE m.state IS NOT NULL;
END $$;

CREATE FUNCTION t.purge() RETURNS void LANGUAGE sql AS $$
    WITH fate AS (
        SELECT m.key, m.state,
               CASE WHEN m.state NOT IN ('completed', 'gone') AND w.reconciles OR m.ended + 60 > w.hour THEN NULL
                    WHEN w.has_tombstones AND m.ended + 108 < w.hour THEN 'deleted'
                    WHEN m.state = 'gone' THEN NULL
                    WHEN w.has_tombstones THEN 'gone' ELSE 'deleted' END AS fate
          FROM t.model AS m, t.world AS w
    ), deleted AS (
        DELETE FROM t.model AS m USING fate AS f WHERE f.key = m.key AND f.fate = 'deleted'
    ), marked AS (
        UPDATE t.model AS m SET state = 'gone' FROM fate AS f WHERE f.key = m.key AND f.fate = 'gone'
    ), covered AS (
        INSERT INTO t.covered SELECT f.state || ' ' || f.fate FROM fate AS f WHERE f.fate IS NOT NULL
    )
    SELECT t.expect('the number of purged keys', purge_idempotency_batch(100), count(f.fate)) FROM fate AS f;
    SELECT t.expect('the list of keys that need attention',
               ARRAY(SELECT request_key FROM idempotency_attention
                      WHERE request_key IS NOT NULL AND (kind <> 'retrying' OR NOT w.reconciles) ORDER BY 1), due.keys),
           t.expect('the list for recovery', ARRAY(SELECT request_key FROM find_recoverable_attempts('walk:v1', '0')), due.keys)
      FROM t.world AS w, LATERAL (SELECT ARRAY(
               SELECT m.key COLLATE "C" FROM t.model AS m
                WHERE w.reconciles AND (m.state = 'unknown' OR m.state = 'pending' AND m.ended < w.hour
                                        OR m.state = 'released' AND (m.is_unsettled OR m.ended + 60 < w.hour))
                ORDER BY 1)) AS due (keys);
$$;

CREATE PROCEDURE t.walk(steps int) LANGUAGE plpgsql AS $$
DECLARE
    action text;
BEGIN
    FOR step IN 1..steps LOOP
        action := t.pick(step, 'action', '{begin,begin,begin,begin,begin,fail,fail,release,complete,verdict,old token,day,day,purge,configure}');
        IF action = 'day' THEN
            PERFORM t.pass('24 hours');
            UPDATE t.world SET hour = hour + 24;
        ELSIF action = 'purge' THEN
            PERFORM t.purge();
        ELSIF action = 'configure' THEN
            UPDATE t.world SET reconciles = t.pick(step, 'reconcile', '{t,f,f}')::bool, repeats = t.pick(step, 'repeat', '{t,f}')::bool,
                               has_tombstones = t.pick(step, 'tombstone', '{t,f}')::bool;
            -- configure_operation() would not turn reconcile off while an attempt is unknown.
            UPDATE operation_contract SET reconcile = w.reconciles FROM t.world AS w WHERE operation = 'walk:v1';
            PERFORM configure_operation('walk:v1', jsonb_build_object('repeatable', w.repeats,
                        'repeatable_for', '1000 years',
                        'tombstone_retention', CASE WHEN w.has_tombstones THEN '48 hours' END)) FROM t.world AS w;
            PERFORM t.expect('the setting', needs_reconciliation('walk:v1'), w.reconciles) FROM t.world AS w;
        ELSIF action = 'old token' THEN
            PERFORM t.call(action, key, NULL) FROM (TABLE t.model ORDER BY key) AS m WHERE token <> first_token OR NOT is_token_valid;
        ELSE
            PERFORM t.call(action, t.pick(step, 'key', '{a,b,c,d,e,f,g,h}'), md5(step::text)::uuid);
        END IF;
        PERFORM t.expect(format('after step %s (%s), the list of keys', step, action),
            ARRAY(SELECT concat(request_key, ' ', CASE lease_until WHEN '-infinity' THEN 'released' ELSE state END)
                    FROM idempotency_record ORDER BY request_key),
            ARRAY(SELECT concat(key, ' ', state) FROM t.model ORDER BY key));
        PERFORM t.expect('the list of histories', ARRAY(SELECT DISTINCT request_key FROM idempotency_attempt_history ORDER BY 1),
            ARRAY(SELECT key COLLATE "C" FROM t.model WHERE state <> 'gone' AND has_history ORDER BY 1));
        COMMIT;
    END LOOP;
END $$;

SET synchronous_commit = off;
-- Without statistics, the planner expects thousands of rows, and a server with JIT compiles the model's query in every purge.
ANALYZE t.world;
CALL t.walk(1500 * :long_times);
-- The walk has purged each kind of record in each way.
SELECT DISTINCT what FROM t.covered ORDER BY 1;
