-- Changing a contract never frees a completed key or turns a replay into a mismatch, because each record keeps the
-- comparison rules that it was created with. If the request was stored whole, a retry also matches under the current
-- rules, so loosening a contract admits retries that were rejected before.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\pset null '(null)'
CREATE FUNCTION call(key text, request jsonb, operation text DEFAULT 'pay:v1', OUT state text, OUT replayed boolean,
    OUT code text, OUT reason text) LANGUAGE sql AS $$
    SELECT o.state, o.replayed, o.code, o.reason
      FROM t.outcome(format('SELECT * FROM run_once(''shop'', %L, %L, %L, ''pay(jsonb)'')', operation, key, request)) AS o
$$;

-- A record is created without a contract. After a contract ignores /trace, retries that differ there replay.
SELECT * FROM call('undefined', '{"amount": 1, "trace": "a"}');
SELECT configure_operation('pay:v1', '{"ignored_paths": ["/trace"]}');
SELECT * FROM call('undefined', '{"amount": 1, "trace": "a"}');
SELECT * FROM call('undefined', '{"amount": 1, "trace": "b"}');
SELECT * FROM call('undefined', '{"amount": 1}');
-- A path that was ignored when the record was created stays ignored, however ignored_paths changes later.
SELECT * FROM call('ignored', '{"amount": 1, "trace": "a", "x": 1}');
SELECT * FROM call('ignored', '{"amount": 1, "trace": "b", "x": 1}');
SELECT configure_operation('pay:v1', '{"ignored_paths": null}');
SELECT * FROM call('ignored', '{"amount": 1, "trace": "c", "x": 1}');
SELECT * FROM call('ignored', '{"amount": 1, "x": 1}');
SELECT * FROM call('ignored', '{"amount": 2, "trace": "c", "x": 1}');
SELECT * FROM call('none ignored', '{"amount": 1, "trace": "a"}');
SELECT configure_operation('pay:v1', '{"ignored_paths": ["/x", "/trace"]}');
SELECT * FROM call('ignored', '{"amount": 1, "trace": "d", "x": 2}');
SELECT * FROM call('ignored', '{"amount": 1, "trace": "d", "x": 1}');
SELECT * FROM call('none ignored', '{"amount": 1, "trace": "b"}');
SELECT * FROM call('none ignored', '{"amount": 1, "trace": "a"}');
-- A record keeps the default values that it was created with, after default_values is changed or reset.
SELECT configure_operation('pay:v1', '{"default_values": {"currency": "EUR"}, "ignored_paths": null}');
SELECT * FROM call('none ignored', '{"amount": 1, "trace": "a"}');
SELECT * FROM call('none ignored', '{"amount": 1, "trace": "a", "currency": "EUR"}');
SELECT * FROM call('euros', '{"amount": 1}');
SELECT * FROM call('euros', '{"amount": 1, "currency": "EUR"}');
SELECT configure_operation('pay:v1', '{"default_values": {"currency": "USD"}}');
SELECT * FROM call('euros', '{"amount": 1}');
SELECT * FROM call('euros', '{"amount": 1, "currency": "EUR"}');
SELECT * FROM call('euros', '{"amount": 1, "currency": "USD"}');
SELECT configure_operation('pay:v1', '{"default_values": null}');
SELECT * FROM call('euros', '{"amount": 1, "currency": "EUR"}');
SELECT * FROM call('euros', '{"amount": 1}');
-- Create a record under each keep_request mode, and retry it under every mode. The record's own mode applies.
CREATE TABLE way (n int, keep text, paths text[]);
INSERT INTO way VALUES (1, 'whole', NULL), (2, 'redacted', '{/amount}'), (3, 'digest', NULL), (4, 'nothing', NULL);
CREATE PROCEDURE keep(way way) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM configure_operation('pay:v1', jsonb_build_object('keep_request', (way).keep, 'redacted_request_paths', (way).paths));
END $$;
DO $$
DECLARE made way; later way; same record; other record;
BEGIN
    FOR made IN SELECT * FROM way ORDER BY n LOOP
        CALL keep(made);
        PERFORM call('kept ' || made.keep, '{"amount": 1, "b": [1, 2]}');
    END LOOP;
    FOR later IN SELECT * FROM way ORDER BY n LOOP
        CALL keep(later);
        FOR made IN SELECT * FROM way ORDER BY n LOOP
            same := call('kept ' || made.keep, '{"b": [1, 2.0], "amount": 1.0}');
            other := call('kept ' || made.keep, '{"amount": 2, "b": [1, 2]}');
            RAISE NOTICE 'kept %, asked for under %: the same request %, another %', made.keep, later.keep,
                concat_ws(' ', same.state, same.replayed, same.code), concat_ws(' ', other.state, other.replayed, other.code);
        END LOOP;
    END LOOP;
END $$;
SELECT request_key, request, response FROM t.kept() WHERE request_key LIKE 'kept %';
-- A newly ignored path applies to records that were stored whole, but not to redacted ones or digests. A mismatch names
-- only the paths that are not ignored.
SELECT configure_operation('pay:v1', '{"ignored_paths": ["/b"], "keep_request": null, "redacted_request_paths": null}');
SELECT keep, c.state, c.code FROM way, call('kept ' || keep, '{"amount": 1, "b": 3}') AS c ORDER BY n;
SELECT a.detail FROM t.attempt($$SELECT run_once('shop', 'pay:v1', 'kept whole', '{"amount": 2, "b": 3}', 'pay(jsonb)')$$) AS a;
-- After drop_operation(), existing records still replay or mismatch under their own rules.
SELECT drop_operation('pay:v1');
SELECT * FROM call('ignored', '{"amount": 1, "trace": "e", "x": 1}');
SELECT * FROM call('euros', '{"amount": 1, "currency": "EUR"}');
SELECT * FROM call('kept digest', '{"amount": 1, "b": [1, 2]}');
SELECT * FROM call('kept digest', '{"amount": 2, "b": [1, 2]}');
-- After the size limits are lowered, a completed request that exceeds them still replays. A new one is rejected.
SELECT * FROM call('a key that is long', '{"amount": 1, "note": "a request that is long"}');
SELECT configure_operation('pay:v1', '{"max_key_bytes": 5, "max_request_bytes": 20, "max_response_bytes": 8}');
SELECT * FROM call('a key that is long', '{"amount": 1, "note": "a request that is long"}');
SELECT state, replayed FROM find_request('shop', 'pay:v1', 'a key that is long');
SELECT state, replayed FROM abandon_request('shop', 'pay:v1', 'a key that is long');
SELECT o.code, o.message FROM t.outcome($$SELECT * FROM run_once('shop', 'pay:v1', 'a new key that is long', '{"amount": 1}', 'pay(jsonb)')$$) AS o;
SELECT drop_operation('pay:v1');
-- A replay returns what was stored at the first call, regardless of the current keep_response.
SELECT response FROM run_once('shop', 'pay:v1', 'reply', '{"amount": 1}', 'pay(jsonb)');
SELECT configure_operation('pay:v1', '{"keep_response": "nothing"}');
SELECT response FROM run_once('shop', 'pay:v1', 'reply', '{"amount": 1}', 'pay(jsonb)');
SELECT response FROM run_once('shop', 'pay:v1', 'no reply', '{"amount": 1}', 'pay(jsonb)');
SELECT drop_operation('pay:v1');
SELECT replayed, response FROM run_once('shop', 'pay:v1', 'no reply', '{"amount": 1}', 'pay(jsonb)');
-- If the contract is dropped between reservation and completion, the record keeps the rules of its reservation.
SELECT configure_operation('pay:v1', '{"keep_request": "digest", "ignored_paths": ["/trace"]}');
BEGIN;
SELECT state FROM reserve_request('shop', 'pay:v1', 'reserved', '{"amount": 1, "trace": 1}');
SELECT drop_operation('pay:v1');
SELECT code, reason FROM t.attempt($$SELECT reserve_request('shop', 'pay:v1', 'reserved', '{"amount": 1, "trace": 2}')$$);
SELECT o.code, o.reason FROM t.outcome($$SELECT * FROM reserve_request('shop', 'pay:v1', 'reserved', '{"amount": 2}')$$) AS o;
SELECT state FROM complete_request('{"done": true}');
COMMIT;
SELECT * FROM call('reserved', '{"amount": 1}');
-- A call without a key is rejected once key_required is set again.
SELECT configure_operation('pay:v1', '{"key_required": false}');
SELECT * FROM call(NULL, '{"amount": 1}');
SELECT configure_operation('pay:v1', '{"key_required": true}');
SELECT o.code, o.reason, o.message FROM t.outcome($$SELECT * FROM run_once('shop', 'pay:v1', NULL, '{"amount": 1}', 'pay(jsonb)')$$) AS o;
-- A record stores the version of the comparison together with its rules.
SELECT request_key, comparison - 'digest' AS comparison, length(comparison ->> 'digest') AS digest
  FROM idempotency_record WHERE comparison IS NOT NULL ORDER BY request_key;
