-- The provider secret can be created before the first attempt. An unused secret is replaced by the one from a dump.
\i tests/regress/helpers/start.psql

SELECT create_provider_secret() AS created, create_provider_secret() AS again;
CREATE TABLE backup AS TABLE idempotency_provider_secret;
SELECT provider_key AS first FROM begin_attempt('s', 'pay:v1', 'k', '{}') \gset
CREATE TABLE dumped_record AS TABLE idempotency_record;

-- A restore to a point before the attempt gives the request the same provider key.
TRUNCATE idempotency_record, idempotency_attempt_history, idempotency_provider_secret;
INSERT INTO idempotency_provider_secret TABLE backup;
SELECT provider_key = :'first' AS same_key FROM begin_attempt('s', 'pay:v1', 'k', '{}');

-- A secret that is in use is not replaced.
SELECT code FROM t.attempt($$INSERT INTO idempotency_provider_secret (made_at) VALUES ('2020-01-01')$$);
SELECT secret = (SELECT secret FROM backup) AS kept FROM idempotency_provider_secret;

-- An unused secret is replaced, even if it is older than the dump's secret and the dump's attempts are restored first.
TRUNCATE idempotency_record, idempotency_attempt_history, idempotency_provider_secret;
INSERT INTO idempotency_provider_secret (made_at) VALUES ('2020-01-01');
INSERT INTO idempotency_record TABLE dumped_record;
INSERT INTO idempotency_provider_secret TABLE backup;
SELECT secret = (SELECT secret FROM backup) AS from_dump FROM idempotency_provider_secret;

-- The statement with which a first attempt creates the secret never replaces one.
TRUNCATE idempotency_record;
INSERT INTO idempotency_provider_secret DEFAULT VALUES ON CONFLICT DO NOTHING;
SELECT secret = (SELECT secret FROM backup) AS kept FROM idempotency_provider_secret;

-- Defining or changing a contract creates the secret only if the call sets an option that concerns attempts.
CREATE FUNCTION t.creates_secret(command text) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    DELETE FROM idempotency_provider_secret;
    EXECUTE 'SELECT ' || command;
    RETURN EXISTS (TABLE idempotency_provider_secret);
END $$;
SELECT command, t.creates_secret(command) FROM unnest(ARRAY[
    $$configure_operation('a:v1', '{"retention": "2 days"}')$$,
    $$configure_operation('a:v1', '{"key_required": false, "lease": null}')$$,
    $$configure_operation('a:v1', '{"lease": "5 minutes"}')$$,
    $$configure_operation('b:v1', '{"repeatable": true}')$$,
    $$configure_operation('c:v1', '{"repeatable": false}')$$,
    $$configure_operation('d:v1', '{"repeatable_for": "1 day"}')$$]) AS command;

DROP EXTENSION idempotency CASCADE;
