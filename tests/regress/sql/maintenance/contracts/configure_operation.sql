-- How configure_operation() reads its settings.
\i tests/regress/helpers/start.psql
CREATE VIEW t.contract AS SELECT idempotency_contract_settings(c) AS settings FROM operation_contract AS c ORDER BY c.operation;

-- It creates a contract, changes only the named settings, and resets a setting to its default for JSON null.
SELECT configure_operation('pay:v1', '{"repeatable": true, "repeatable_for": "23 hours", "transient_statuses": [429, 503]}');
TABLE t.contract;
SELECT configure_operation('pay:v1', '{"wait_timeout": "250 ms", "transient_statuses": null}');
SELECT configure_operation('pay:v1', '{}');
TABLE t.contract;
SELECT repeatable_for, wait_timeout FROM idempotency_operations WHERE operation = 'pay:v1';

-- Invalid input creates and changes nothing.
SELECT DISTINCT n, a.code, a.reason, a.message FROM unnest(ARRAY[
    NULL, 'null', '[]', '{"lease": "1 hour", "Lease": null}', '{"operation": "other:v1"}', '{"ctid": null}',
    '{"lease": "soon"}', '{"wait_timeout": 500}', '{"wait_timeout": "-1 ms"}', '{"repeatable_for": 0}',
    '{"repeatable": 7}', '{"max_key_bytes": 1e20}', '{"transient_statuses": 503}'
    ]) WITH ORDINALITY AS v (settings, n), unnest('{pay:v1,new:v1}'::text[]) AS operation,
       t.attempt(format('SELECT configure_operation(%L, %L)', operation, settings)) AS a
 ORDER BY n;
SELECT a.code, a.message FROM unnest('{NULL,pay}'::text[]) AS operation,
       t.attempt(format($$SELECT configure_operation(%L, '{}')$$, operation)) AS a;
TABLE t.contract;

-- Built-in operations accept wait_timeout.
SELECT count(configure_operation(o, '{"wait_timeout": 0}')) FROM idempotency_built_in_operations() AS o;
SELECT operation, wait_timeout FROM idempotency_operations WHERE built_in ORDER BY operation;
SELECT code, message FROM t.attempt($$SELECT configure_operation('debit:v1', '{"repeatable_for": "1 day"}')$$);

-- The table's CHECK constraint lists the columns of 0.3.0 in table order, and the view idempotency_operations has every column.
SELECT strpos(pg_get_constraintdef(k.oid), format('ROW(operation, %s, NULL', split_part(c.settings, ', reconcile', 1))) > 0 AS checked,
       (SELECT COALESCE(code, '') = '' FROM t.attempt(format('SELECT ROW(%s) FROM idempotency_operations LIMIT 1', c.settings))) AS shown
  FROM pg_constraint AS k,
       LATERAL (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute
                 WHERE attrelid = k.conrelid AND attnum > 1) AS c (settings)
 WHERE k.conname = 'operation_contract_check';

-- A contract may list classes 72 and F0, as old dumps do, but such errors are never stored.
SELECT configure_operation('fail:v1', '{"save_refusals": true, "refusal_sqlstates": ["72000", "F0001", "P0001"]}');
CREATE FUNCTION fail(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$BEGIN RAISE USING ERRCODE = request->>0; END$$;
SELECT s, a.result, a.code FROM unnest('{72000,F0001,P0001}'::text[]) AS s,
       t.attempt(format($$SELECT state FROM run_once('s', 'fail:v1', %L, %L, 'fail(jsonb)')$$, s, jsonb_build_array(s))) AS a;
SELECT request_key FROM idempotency_record;
