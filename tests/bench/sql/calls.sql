-- The database of the measures in calls.rs.
CREATE EXTENSION idempotency SCHEMA public;
SELECT grant_idempotency('bench', 'use', scopes => '{*}');

-- Every table starts with analyzed rows, so that no hand-written statement is planned as a sequential scan.
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, http_status, completed_at)
SELECT n, 'order:v1', 'replay', 'completed', '{}', '{}', 200, now() FROM generate_series(1, 20000) AS n;

CREATE SCHEMA handwritten;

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
    ALTER TABLE handwritten.minimal ALTER request SET COMPRESSION lz4, ALTER response SET COMPRESSION lz4;
    -- Has the same effect as the ALTER TABLE in docs/hosted.md, but only for this caller.
    ALTER ROLE bench_edition_lz4 SET default_toast_compression = lz4;
EXCEPTION WHEN feature_not_supported THEN
    RAISE NOTICE 'this server was built without lz4';
END
$$;

GRANT USAGE ON SCHEMA handwritten TO bench;
GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA handwritten TO bench;
