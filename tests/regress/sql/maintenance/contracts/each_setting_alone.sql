-- Each setting of configure_operation() has its own column, and idempotency_operations shows it there. Settings of the
-- same type often have the same value, so the test passes them one at a time.
\i tests/regress/helpers/start.psql
CREATE TABLE t.setting (n serial, settings text);
INSERT INTO t.setting (settings) VALUES
    ('{"retention": "2 days"}'), ('{"tombstone_retention": "3 days"}'), ('{"retry_window": "4 days"}'), ('{"lease": "5 days"}'),
    ('{"repeatable_for": "6 days"}'), ('{"wait_timeout": "7 days"}'), ('{"reconcile": false, "retention": "8 days"}'),
    ('{"save_refusals": true}'), ('{"key_required": false}'), ('{"repeatable": true}'),
    ('{"max_key_bytes": 10}'), ('{"max_request_bytes": 20}'), ('{"max_response_bytes": 30}'),
    ('{"refusal_sqlstates": ["PT409"]}'), ('{"transient_statuses": [503]}'),
    ('{"ignored_paths": ["/a"]}'), ('{"default_values": {"b": 1}}'),
    ('{"keep_request": "redacted", "redacted_request_paths": ["/c"]}'),
    ('{"keep_response": "redacted", "redacted_response_paths": ["/d"]}');
SELECT FROM configure_operation('default:v1', '{}');
SELECT a.message FROM t.setting, t.attempt(format($$SELECT configure_operation('set:v%s', %L)$$, n, settings)) AS a
 WHERE a.code IS NOT NULL;

-- The settings in which the view shows an operation to differ from the defaults.
CREATE FUNCTION t.changed(name text) RETURNS jsonb LANGUAGE sql AS $$
    SELECT jsonb_object_agg(s.key, s.value)
      FROM idempotency_operations AS o, idempotency_operations AS d, jsonb_each(to_jsonb(o) - 'operation') AS s
     WHERE o.operation = name AND d.operation = 'default:v1' AND s.value <> to_jsonb(d) -> s.key
$$;
SELECT settings, t.changed('set:v' || n) FROM t.setting ORDER BY n;
