-- The database of the measures in calls.rs. Except for "minimal", the hand-written tables have the columns,
-- constraints and indexes of the extension's, with default storage settings.
CREATE EXTENSION idempotency SCHEMA public;
SELECT grant_idempotency('bench', 'use', scopes => '{*}');
SELECT define_operation('traced:v1', ignored_paths => '{/trace}');

-- Every table starts with analyzed rows, so that no hand-written statement is planned as a sequential scan.
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, http_status, completed_at)
SELECT n, 'order:v1', 'replay', 'completed', '{}', '{}', 200, now() FROM generate_series(1, 20000) AS n;

CREATE SCHEMA handwritten;
CREATE TABLE handwritten.record (LIKE idempotency_record INCLUDING ALL EXCLUDING COMPRESSION EXCLUDING STORAGE);
CREATE TABLE handwritten.history (LIKE idempotency_attempt_history INCLUDING ALL);
INSERT INTO handwritten.record TABLE idempotency_record;

-- The least that an application would write: no CHECK constraint, no secondary index and no history.
CREATE TABLE handwritten.minimal (
    scope text COLLATE "C",
    operation text COLLATE "C",
    request_key text COLLATE "C",
    state text NOT NULL DEFAULT 'pending',
    request jsonb,
    response jsonb,
    token uuid,
    lease_until timestamptz,
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (scope, operation, request_key)
);
INSERT INTO handwritten.minimal (scope, operation, request_key, state, request, response)
SELECT scope, operation, request_key, state, request, response FROM idempotency_record;

DO $$
BEGIN
    CREATE TABLE handwritten.record_lz4 (LIKE handwritten.record INCLUDING ALL);
    ALTER TABLE handwritten.record_lz4 ALTER request SET COMPRESSION lz4, ALTER response SET COMPRESSION lz4;
    INSERT INTO handwritten.record_lz4 TABLE idempotency_record;
EXCEPTION WHEN feature_not_supported THEN
    RAISE NOTICE 'this server was built without lz4';
END
$$;

-- Stores the records that the replay_large scripts retry, with a trace that differs from the retry's.
CREATE PROCEDURE handwritten.store_traced(body jsonb) LANGUAGE plpgsql AS $$
BEGIN
    body := body || '{"trace": "first"}';
    PERFORM run_sql_once(n::text, 'traced:v1', 'replay', body, 'SELECT 1') FROM generate_series(1, 1000) AS n;
    INSERT INTO handwritten.record (scope, operation, request_key, state, request, response, http_status, completed_at)
    SELECT n, 'traced:v1', 'replay', 'completed', body, '1', 200, now() FROM generate_series(1, 1000) AS n;
END
$$;

GRANT USAGE ON SCHEMA handwritten TO bench;
GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA handwritten TO bench;
