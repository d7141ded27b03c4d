-- If a trigger keeps a record from the purge, its history stays too.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('a:v1', '{"retention": "1 day"}');
INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at, attempt)
SELECT 's', 'a:v1', unnest('{held,free}'::text[]), 'completed', '2001-01-01', 1;
INSERT INTO idempotency_attempt_history (scope, operation, request_key, attempt, event, role, login_role)
SELECT scope, operation, request_key, 1, 'completed', 'r', 'r' FROM idempotency_record;
CREATE FUNCTION t.hold() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
CREATE TRIGGER hold BEFORE DELETE ON idempotency_record FOR EACH ROW WHEN (OLD.request_key = 'held')
    EXECUTE FUNCTION t.hold();
CALL purge_idempotency();
SELECT request_key FROM idempotency_attempt_history;
DROP TRIGGER hold ON idempotency_record;
