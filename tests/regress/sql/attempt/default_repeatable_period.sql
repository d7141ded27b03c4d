-- Without repeatable_for, a crashed run is repeated for 23 hours, or without a limit if the operation is never
-- reconciled.
\i tests/regress/helpers/start.psql
SELECT configure_operation('default:v1', '{"repeatable": true}'),
       configure_operation('longer:v1', '{"repeatable": true, "repeatable_for": "100 years"}'),
       configure_operation('unreconciled:v1', '{"repeatable": true, "reconcile": false}'),
       configure_operation('once:v1', '{}');
-- Each key is the age of its attempt.
CREATE VIEW t.crashed AS
    SELECT operation, age FROM operation_contract, unnest('{22:59:00,23:01:00,9600:00:00}'::text[]) AS age ORDER BY 1, 2;
SELECT count(*) FROM t.crashed, begin_attempt('s', crashed.operation, age, '{}', '1 microsecond');
UPDATE idempotency_record SET created_at = now() - request_key::interval;
SELECT c.operation, c.age, a.state FROM t.crashed AS c, begin_attempt('s', c.operation, c.age, '{}') AS a ORDER BY 1, 2;
