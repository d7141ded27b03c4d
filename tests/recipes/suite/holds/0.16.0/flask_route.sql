CREATE TABLE metered_call (provider_key text PRIMARY KEY, hold_id text);
GRANT SELECT, INSERT, UPDATE ON metered_call TO webapp;
SELECT idempotency.configure_operation('generate:v1',
    '{"retention": "90 days"}');
