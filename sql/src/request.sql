-- Functions for requests of user-defined operations.

CREATE FUNCTION @extschema@.run_once(
    scope text,
    operation text,
    request_key text,
    request jsonb,
    effect regprocedure,
    http_status int4 DEFAULT 200,
    wait_timeout interval DEFAULT NULL
) RETURNS @extschema@.idempotency_outcome
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_run_once_0_1';

COMMENT ON FUNCTION @extschema@.run_once(text, text, text, jsonb, regprocedure, int4, interval) IS
    'Calls effect(request) once per key, with the privileges and in the transaction of the caller, and returns its '
    'response; a retry gets the stored response. Errors: 22023 invalid argument, key reused with a different request, '
    'abandoned or gone, 42501 scope not granted, 42883 no such function, 55P03 key held by another transaction, 55000 '
    'key used inside its own effect, and those of the effect';

CREATE FUNCTION @extschema@.run_sql_once(
    scope text,
    operation text,
    request_key text,
    request jsonb,
    command text,
    http_status int4 DEFAULT 200,
    wait_timeout interval DEFAULT NULL
) RETURNS @extschema@.idempotency_outcome
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_run_sql_once_0_1';

COMMENT ON FUNCTION @extschema@.run_sql_once(text, text, text, jsonb, text, int4, interval) IS
    'Runs an SQL statement, whose parameter $1 is the request, once per key, with the privileges and in the '
    'transaction of the caller; the response is the first column of its last row. Errors: those of run_once()';

CREATE FUNCTION @extschema@.run_batch(
    scopes text[],
    operation text,
    request_keys text[],
    requests jsonb[],
    effect regprocedure,
    wait_timeout interval DEFAULT NULL
) RETURNS SETOF @extschema@.idempotency_item
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000 ROWS 100
AS 'MODULE_PATHNAME', 'idempotency_run_batch_0_19';

COMMENT ON FUNCTION @extschema@.run_batch(text[], text, text[], jsonb[], regprocedure, interval) IS
    'Like run_once() for each item; returns one row for each. Calls effect(scopes, request_keys, requests) once with '
    'the new items, for each of which it must return a row (ordinality, response). Errors: 22023 invalid array or '
    'effect, 42501 scope not granted, 55000 missing or repeated row, 55P03 key held by another transaction, and those '
    'of the effect';

CREATE FUNCTION @extschema@.reserve_request(
    scope text,
    operation text,
    request_key text,
    request jsonb,
    wait_timeout interval DEFAULT NULL
) RETURNS @extschema@.idempotency_outcome
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_reserve_request_0_1';

COMMENT ON FUNCTION @extschema@.reserve_request(text, text, text, jsonb, interval) IS
    'Reserves a key for the current transaction. State acquired: perform the request, and call complete_request() or '
    'refuse_request() before the commit; otherwise the finished record is returned. Errors: 22023 invalid argument, '
    'key reused with a different request, abandoned or gone, 42501 scope not granted, 55P03 key held by another '
    'transaction or attempt, 55000 key in the wrong state';

CREATE FUNCTION @extschema@.complete_request(
    scope text,
    operation text,
    request_key text,
    response jsonb,
    http_status int4 DEFAULT 200
) RETURNS @extschema@.idempotency_outcome
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_complete_request_0_1';

COMMENT ON FUNCTION @extschema@.complete_request(text, text, text, jsonb, int4) IS
    'Stores the response of a request that the current transaction has reserved. Errors: 22023 invalid argument, '
    '42501 scope not granted, 55000 not reserved by this transaction, or finished with a different response';

CREATE FUNCTION @extschema@.complete_request(
    response jsonb,
    http_status int4 DEFAULT 200
) RETURNS @extschema@.idempotency_outcome
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_complete_only_request_0_1';

COMMENT ON FUNCTION @extschema@.complete_request(jsonb, int4) IS
    'Stores the response of the only request that the current transaction has reserved and not finished. Errors: '
    '22023 invalid argument, 55000 there is none, or more than one';

CREATE FUNCTION @extschema@.refuse_request(
    scope text,
    operation text,
    request_key text,
    response jsonb,
    http_status int4 DEFAULT 422
) RETURNS @extschema@.idempotency_outcome
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_refuse_request_0_1';

COMMENT ON FUNCTION @extschema@.refuse_request(text, text, text, jsonb, int4) IS
    'Stores a final business refusal of a request that the current transaction has reserved; retries get it. Errors: '
    'those of complete_request()';

CREATE FUNCTION @extschema@.find_request(
    scope text,
    operation text,
    request_key text
) RETURNS SETOF @extschema@.idempotency_outcome
LANGUAGE c VOLATILE PARALLEL UNSAFE ROWS 1
AS 'MODULE_PATHNAME', 'idempotency_find_request_0_1';

COMMENT ON FUNCTION @extschema@.find_request(text, text, text) IS
    'Returns the record of a key, or no row if there is none; reads only and never waits. For a debit the scope is '
    'the account number. Errors: 22023 invalid argument, 42501 scope not granted';

CREATE FUNCTION @extschema@.abandon_request(
    scope text,
    operation text,
    request_key text,
    wait_timeout interval DEFAULT NULL
) RETURNS @extschema@.idempotency_outcome
LANGUAGE c VOLATILE PARALLEL UNSAFE COST 1000
AS 'MODULE_PATHNAME', 'idempotency_abandon_request_0_1';

COMMENT ON FUNCTION @extschema@.abandon_request(text, text, text, interval) IS
    'Finds out whether a request was committed: waits for the transaction that performs it and returns the finished '
    'record, or else abandons the key, so that the original request is refused if it arrives later. The result is '
    'final once this transaction has committed. Errors: 22023 invalid argument, 42501 scope not granted, 55P03 key '
    'held by another transaction or attempt, 55000 this transaction has reserved the key';

CREATE FUNCTION @extschema@.current_request() RETURNS TABLE (
    scope text,
    operation text,
    request_key text,
    attempt int4
)
LANGUAGE c VOLATILE PARALLEL UNSAFE ROWS 1
AS 'MODULE_PATHNAME', 'idempotency_current_request_0_1';

COMMENT ON FUNCTION @extschema@.current_request() IS
    'Returns the request that is being performed, inside its effect or after reserve_request(), for triggers, audit '
    'rows and outbox rows; otherwise no row';
