-- configure_operation() and drop_operation(), and the effective contracts in idempotency_operations.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\pset null '(null)'

-- With no contracts defined, the view lists the built-in operations with their defaults.
\x
SELECT * FROM idempotency_operations ORDER BY operation;
SELECT configure_operation('order:v1', '{}');
SELECT * FROM idempotency_operations WHERE operation = 'order:v1';
-- The view shows every setting that was passed.
SELECT configure_operation('all:v12',
    '{"retention": "30 days",
    "tombstone_retention": "1 year",
    "retry_window": "7 days",
    "save_refusals": true,
    "refusal_sqlstates": ["P0001", "AB123"],
    "transient_statuses": [429, 503],
    "key_required": false,
    "max_key_bytes": 1024,
    "max_request_bytes": 1000,
    "max_response_bytes": 2000,
    "lease": "30 seconds",
    "repeatable": true,
    "ignored_paths": ["/trace", "/a~1b/0/~0"],
    "default_values": {"currency": "EUR", "n": {"x": 1.0}},
    "keep_request": "redacted",
    "redacted_request_paths": ["/card"],
    "keep_response": "redacted",
    "redacted_response_paths": ["/token", "/a/0"]}');
SELECT * FROM idempotency_operations WHERE operation = 'all:v12';
SELECT * FROM operation_contract WHERE operation = 'all:v12';
-- A later call changes the settings that are passed, restores the default of those that are null, and keeps the rest.
SELECT configure_operation('all:v12', '{"max_key_bytes": 1, "repeatable": false, "retention": "40 days",
    "lease": null, "keep_request": null, "redacted_request_paths": null, "default_values": null}');
SELECT * FROM idempotency_operations WHERE operation = 'all:v12';
SELECT configure_operation('all:v12', '{"retention": null, "tombstone_retention": null, "retry_window": null, "save_refusals": null, "refusal_sqlstates": null, "transient_statuses": null, "key_required": null, "max_key_bytes": null, "max_request_bytes": null, "max_response_bytes": null, "lease": null, "repeatable": null, "ignored_paths": null, "default_values": null, "keep_request": null, "redacted_request_paths": null, "keep_response": null, "redacted_response_paths": null}');
SELECT * FROM idempotency_operations WHERE operation = 'all:v12';
-- Settings that are not named are preserved exactly, including JSON nulls and intervals with mixed signs.
\x
SELECT configure_operation('letter:v1', '{"retention": "1 year -1 day 00:00:00.000001", "default_values": {"a": null, "b": {"c": [null, 1.50]}}}');
SET intervalstyle = sql_standard;
SELECT configure_operation('letter:v1', '{"lease": "2 days -03:00", "max_key_bytes": 9}');
RESET intervalstyle;
SELECT retention, lease, default_values FROM operation_contract WHERE operation = 'letter:v1';
SELECT configure_operation('letter:v1', '{"default_values": {"a": null}, "retention": null}');
SELECT retention, lease, default_values FROM operation_contract WHERE operation = 'letter:v1';
SELECT drop_operation('letter:v1');
\x
-- The retention of the built-in operation debit:v1 can be set.
SELECT configure_operation('debit:v1', '{"retention": "90 days"}');
SELECT * FROM idempotency_operations WHERE operation = 'debit:v1';
\x
SELECT configure_operation('debit:v1', '{"retention": "91 days"}');
SELECT operation, built_in, defined, retention FROM idempotency_operations ORDER BY operation;
SELECT drop_operation('all:v12');
SELECT drop_operation('debit:v1');
SELECT operation, built_in, defined, retention FROM idempotency_operations ORDER BY operation;
TABLE operation_contract;
-- retention must not be shorter than retry_window, whichever of the two is changed.
SELECT configure_operation('window:v1', '{"retention": "8 days", "retry_window": "8 days"}');
-- In this comparison, a year is 365.25 days, as it is for a purge.
SELECT code, message FROM t.attempt($$SELECT configure_operation('year:v1', '{"retention": "361 days", "retry_window": "1 year"}')$$);
SELECT configure_operation('year:v1', '{"retention": "1 year", "retry_window": "365 days"}');
SELECT n, a.code, a.message FROM (VALUES (1, '{"retention": "7 days"}'), (2, '{"retry_window": "9 days"}'),
    (3, '{"retention": "30 days", "retry_window": "9 days"}'), (4, '{"retention": null}')) AS v (n, setting),
       t.attempt(format($$SELECT configure_operation('window:v1', %L)$$, setting)) AS a
 ORDER BY n;
SELECT drop_operation('window:v1');
-- A contract change applies within its transaction, and a rollback undoes it.
BEGIN;
SELECT configure_operation('gone:v1', '{"max_key_bytes": 2}');
SELECT configure_operation('order:v1', '{"max_key_bytes": 2}');
SELECT o.code, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'gone:v1', 'long', '{}', 'pay(jsonb)')$$) AS o;
SELECT o.code, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'order:v1', 'long', '{}', 'pay(jsonb)')$$) AS o;
ROLLBACK;
SELECT o.state FROM t.outcome($$SELECT * FROM run_once('s', 'gone:v1', 'long', '{}', 'pay(jsonb)')$$) AS o;
SELECT o.state FROM t.outcome($$SELECT * FROM run_once('s', 'order:v1', 'long', '{}', 'pay(jsonb)')$$) AS o;
BEGIN;
SELECT configure_operation('order:v1', '{"max_key_bytes": 2}');
SAVEPOINT s;
SELECT configure_operation('order:v1', '{"max_key_bytes": 1}');
SELECT o.code, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'order:v1', 'ab', '{}', 'pay(jsonb)')$$) AS o;
ROLLBACK TO s;
SELECT o.state, o.code, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'order:v1', 'ab', '{}', 'pay(jsonb)')$$) AS o;
SELECT o.state, o.code, o.message FROM t.outcome($$SELECT * FROM run_once('s', 'order:v1', 'abc', '{}', 'pay(jsonb)')$$) AS o;
ROLLBACK;

-- Errors for dropping an undefined operation, and for a null name.
SELECT a.code, a.reason, a.message, a.hint <> '' AS hinted FROM (VALUES
    (1, $$SELECT drop_operation('order:v2')$$),
    (2, $$SELECT drop_operation('debit:v1')$$),
    (3, $$SELECT drop_operation('Order:v1')$$),
    (4, $$SELECT drop_operation('')$$),
    (5, $$SELECT configure_operation(NULL, '{}')$$),
    (6, $$SELECT drop_operation(NULL)$$)) AS v (n, statement),
       t.attempt(statement) AS a
 ORDER BY n;

-- Invalid settings raise 22023 and change nothing, in a new contract, in an existing one, or with plain SQL.
CREATE TABLE bad (n int, setting text);
INSERT INTO bad VALUES
    (1, '{"retention": "0"}'), (2, '{"retention": "-1 day"}'), (3, '{"tombstone_retention": "0 seconds"}'),
    (4, '{"tombstone_retention": "-1 second"}'), (5, '{"lease": "0"}'), (6, '{"lease": "-1 hour"}'),
    (7, '{"retention": "1 month -31 days"}'), (8, '{"retry_window": "0"}'),
    (9, '{"retention": "7 days", "retry_window": "8 days"}'),
    (11, '{"max_key_bytes": 0}'), (12, '{"max_key_bytes": -1}'), (13, '{"max_key_bytes": 1025}'),
    (14, '{"max_key_bytes": 2147483647}'), (15, '{"max_request_bytes": 0}'), (16, '{"max_request_bytes": -1}'),
    (17, '{"max_response_bytes": 0}'), (18, '{"max_response_bytes": -2147483648}'),
    (21, '{"refusal_sqlstates": ["P001"]}'), (22, '{"refusal_sqlstates": ["P00001"]}'),
    (23, '{"refusal_sqlstates": ["p0001"]}'), (24, '{"refusal_sqlstates": ["P0001", null]}'),
    (25, '{"refusal_sqlstates": [""]}'), (26, '{"refusal_sqlstates": ["raise_exception"]}'),
    (27, '{"refusal_sqlstates": ["P0001", "40001"]}'), (28, '{"refusal_sqlstates": ["57014"]}'),
    (29, '{"refusal_sqlstates": ["P000 "]}'),
    (30, '{"transient_statuses": [429, 200]}'), (31, '{"ignored_paths": ["trace"]}'), (32, '{"ignored_paths": ["/a", ""]}'), (33, '{"ignored_paths": [null]}'),
    (34, '{"ignored_paths": ["$.trace"]}'), (35, '{"ignored_paths": [" /a"]}'),
    (41, '{"default_values": []}'), (42, '{"default_values": 1}'), (43, '{"default_values": false}'),
    (44, '{"default_values": "x"}'),
    (51, '{"keep_request": "all"}'), (52, '{"keep_request": ""}'), (53, '{"keep_request": "WHOLE"}'),
    (54, '{"keep_response": "none"}'), (55, '{"keep_request": "redacted"}'), (56, '{"keep_response": "redacted"}'),
    (57, '{"redacted_request_paths": ["/a"]}'), (58, '{"redacted_response_paths": ["/a"]}'),
    (59, '{"keep_request": "digest", "redacted_request_paths": ["/a"]}'),
    (60, '{"keep_request": "redacted", "redacted_request_paths": ["a"]}'),
    (61, '{"keep_response": "redacted", "redacted_response_paths": ["/a", null]}'),
    (62, '{"keep_response": "redacted", "redacted_request_paths": ["/a"]}');
SELECT n, setting, a.code, a.reason, a.message, strpos(a.detail, a.reason) > 0 AS reason_in_detail, a.hint <> '' AS hinted
  FROM bad, t.attempt(format($$SELECT configure_operation('bad:v1', %L)$$, setting)) AS a ORDER BY n;
SELECT count(*) FROM bad, t.attempt(format($$SELECT configure_operation('order:v1', %L)$$, setting)) AS a,
       t.attempt(format($$SELECT configure_operation('bad:v1', %L)$$, setting)) AS defined
 WHERE a.code = '22023' AND a.reason = 'idempotency_invalid_argument' AND a.message = defined.message;
SELECT count(*) FROM bad;
SELECT a.code, a.reason, a.message FROM t.attempt($$INSERT INTO operation_contract (operation, max_key_bytes) VALUES ('sql:v1', 0)$$) AS a;
SELECT a.code, a.reason, a.message FROM t.attempt($$UPDATE operation_contract SET lease = '0'$$) AS a;
SELECT a.code, a.reason, a.message FROM t.attempt($$UPDATE operation_contract SET default_values = 'null'$$) AS a;
-- In a JSON pointer, a tilde must be followed by 0 or 1.
SELECT n, a.code, a.reason, a.message FROM (VALUES (1, '["/a~2"]'), (2, '["/a~"]'), (3, '["/a/~/b"]'), (4, '["/a~0~1", "/~01"]')) AS v (n, paths),
       t.attempt(format($$SELECT configure_operation('order:v1', '{"ignored_paths": %s}')$$, paths)) AS a
 ORDER BY n;
SELECT ignored_paths FROM idempotency_operations WHERE operation = 'order:v1';

-- Malformed operation names are rejected, and unusual but valid ones are accepted.
SELECT n, a.code, a.reason, a.message FROM (VALUES
    (1, ''), (2, ' '), (3, 'order'), (4, 'order:1'), (5, 'order:v'), (6, 'Order:v1'), (7, ':v1'), (8, '-order:v1'),
    (9, 'order:v1 '), (10, ' order:v1'), (11, 'order:v1x'), (12, 'a:b:v1'), (13, 'größe:v1'), (14, E'order:v1\n'),
    (15, 'order v:v1'), (16, 'order:V1'), (17, 'order:v-1'), (18, repeat('o', 253) || ':v1')) AS v (n, name),
       t.attempt(format($$SELECT configure_operation(%L, '{}')$$, name)) AS a
 ORDER BY n;
SELECT n, a.code FROM (VALUES
    (1, 'o:v0'), (2, '0:v1'), (3, 'a.b_c-d:v007'), (4, repeat('o', 252) || ':v1')) AS v (n, name),
       t.attempt(format($$SELECT configure_operation(%L, '{}')$$, name)) AS a
 ORDER BY n;
-- A built-in operation rejects the settings that apply only to custom operations.
SELECT operation, setting, a.code, a.reason, a.message FROM (VALUES
    (1, '{"save_refusals": true}'), (2, '{"save_refusals": false}'), (3, '{"refusal_sqlstates": ["P0001"]}'),
    (4, '{"key_required": false}'), (5, '{"max_key_bytes": 10}'), (6, '{"max_request_bytes": 10}'),
    (7, '{"max_response_bytes": 10}'), (8, '{"lease": "1 hour"}'), (9, '{"repeatable": true}'),
    (10, '{"ignored_paths": ["/a"]}'), (11, '{"default_values": {}}'), (12, '{"keep_request": "digest"}'),
    (13, '{"keep_response": "digest"}'), (14, '{"retention": "1 year", "max_key_bytes": 10}')) AS v (n, setting),
       unnest('{debit:v1,consume:v1,accept:v1}'::text[]) WITH ORDINALITY AS o (operation, place),
       t.attempt(format($$SELECT configure_operation(%L, %L)$$, operation, setting)) AS a
 WHERE NOT (operation = 'accept:v1' AND n IN (6, 10, 11, 12))
 ORDER BY place, n;
SELECT DISTINCT a.code, a.reason, a.message FROM unnest('{debit:v1,consume:v1,accept:v1}'::text[]) AS o (operation), unnest(ARRAY[
    $$SELECT state FROM run_sql_once('s', %L, 'k', '1', 'SELECT 1')$$, $$SELECT state FROM run_once('s', %L, 'k', '1', 'pay(jsonb)')$$,
    $$SELECT state FROM reserve_request('s', %L, 'k', '1')$$]) AS c (call), t.attempt(format(call, operation)) AS a ORDER BY a.message;
SELECT configure_operation('consume:v1', '{"retention": "7 days"}'), configure_operation('accept:v1', '{"retention": "8 days"}');
SELECT a.code, a.reason, a.message FROM t.attempt($$SELECT configure_operation('consume:v1', '{"max_key_bytes": 10}')$$) AS a;
SELECT a.code, a.reason, a.message FROM t.attempt($$INSERT INTO operation_contract (operation, lease) VALUES ('debit:v1', '1 hour')$$) AS a;
SELECT configure_operation('consume:v1', '{"retention": "9 days"}');
SELECT operation, built_in, defined, retention FROM idempotency_operations WHERE built_in ORDER BY operation;
SELECT drop_operation('consume:v1'), drop_operation('accept:v1');
SELECT operation, built_in, defined, retention FROM idempotency_operations WHERE built_in ORDER BY operation;
SELECT operation, defined FROM idempotency_operations WHERE length(operation) < 20 ORDER BY operation;

-- Setting a retention shorter than a day raises a warning, because a late retry could outlive it.
SELECT configure_operation('short:v1', '{"retention": "23 hours"}');
SELECT configure_operation('short:v1', '{"retention": "1 second"}');
SELECT configure_operation('short:v1', '{"retention": "1 day"}');
SELECT configure_operation('long:v1', '{"retention": "100 years", "tombstone_retention": "1 second"}');

-- Undefined operations are allowed by default, and rejected with idempotency.unknown_operations = 'refuse'. An
-- application role can change neither this setting nor a contract.
SHOW idempotency.unknown_operations;
SELECT state FROM run_once('s', 'unknown:v1', 'k', '{}', 'pay(jsonb)');
SET idempotency.unknown_operations = 'refuse';
SELECT statement, a.result, a.code, a.reason, a.message FROM (VALUES
    (1, $$SELECT state FROM run_once('s', 'unknown:v2', 'k', '{}', 'pay(jsonb)')$$),
    (2, $$SELECT state FROM run_sql_once('s', 'unknown:v2', 'k', '{}', 'SELECT 1')$$),
    (3, $$SELECT state FROM reserve_request('s', 'unknown:v2', 'k', '{}')$$),
    (4, $$SELECT state FROM abandon_request('s', 'unknown:v2', 'k')$$),
    (5, $$SELECT state FROM run_once('s', 'order:v1', 'k', '{}', 'pay(jsonb)')$$),
    (6, $$SELECT state FROM find_request('1', 'debit:v1', 'k')$$),
    (7, $$SELECT configure_operation('unknown:v3', '{}')$$),
    (8, $$SELECT state FROM run_once('s', 'unknown:v3', 'k', '{}', 'pay(jsonb)')$$)) AS v (n, statement),
       t.attempt(statement) AS a
 ORDER BY n;
INSERT INTO account VALUES (1, 1000);
SELECT debit_once(1, 'k', 100);
SELECT a.code, a.message FROM t.attempt($$SET idempotency.unknown_operations = 'perhaps'$$) AS a;
RESET idempotency.unknown_operations;
CREATE ROLE app;
SELECT grant_idempotency('app', 'use', scopes => '{*}');
SET ROLE app;
SET idempotency.unknown_operations = 'allow';
SELECT configure_operation('order:v1', '{"max_key_bytes": 1}');
SELECT drop_operation('order:v1');
RESET ROLE;
SELECT revoke_idempotency('app');

-- Two edge cases work: a two-dimensional array of paths is read as one list, and a lease that passes the check as 30
-- days is not treated as longer than the maximum.
SELECT configure_operation('nested:v1', '{"ignored_paths": [["/a", "/b"]], "lease": "12 mons -330 days"}');
SELECT state, replayed FROM run_once('s', 'nested:v1', 'k', '{"a": 1}', 'pay(jsonb)');
SELECT state, replayed FROM run_once('s', 'nested:v1', 'k', '{"a": 2}', 'pay(jsonb)');
SELECT state FROM begin_attempt('s', 'nested:v1', 'a', '{}');
SELECT state FROM begin_attempt('s', 'nested:v1', 'a', '{}');
