-- The purge spells out idempotency_fate(). For each state, age and pair of retentions, it does what that function says.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('plain:v1', '{"retention": "10 days"}');
SELECT FROM configure_operation('longer:v1', '{"retention": "20 days"}');
SELECT FROM configure_operation('marked:v1', '{"retention": "10 days", "tombstone_retention": "20 days"}');
SELECT FROM configure_operation('debit:v1', '{"retention": "10 days"}');
SELECT FROM configure_operation('accept:v1', '{"retention": "10 days", "tombstone_retention": "20 days"}');
INSERT INTO account VALUES (1, 0);
CREATE VIEW t.age AS SELECT days, now() - days * interval '24 hours' AS at FROM unnest('{5,15,25,35,99999}'::int[]) AS days;
INSERT INTO idempotency_record (scope, operation, request_key, state, completed_at)
SELECT 's', operation, state || days, state, at
  FROM t.age, unnest('{plain:v1,longer:v1,marked:v1,kept:v1}'::text[]) AS operation,
       unnest('{pending,unknown,completed,refused,abandoned,gone}'::text[]) AS state;
INSERT INTO request_result (account_id, operation, request_key, request, response, created_at)
SELECT 1, operation, concat(request, response, days), request, response, at
  FROM t.age, unnest('{debit:v1,plain:v1}'::text[]) AS operation,
       (VALUES ('{}'::jsonb, '{}'::jsonb), ('{}', 'null'), ('null', 'null'), ('null', '"gone"'), ('null', '{}'))
           AS v (request, response);
INSERT INTO accepted_message (subscriber, message_id, message, comparison, accepted_at)
SELECT 's', concat(message, comparison, days), message, comparison, at
  FROM t.age, (VALUES ('{}'::jsonb, NULL::jsonb), (NULL, 'null'), ('null', 'null')) AS v (message, comparison);
-- The purge leaves the application's own operations in request_result alone, so they get a name without a contract.
CREATE VIEW t.record (operation, key, state, at) AS
    SELECT operation, request_key, state, completed_at FROM idempotency_record
     UNION ALL
    SELECT replace(operation, 'plain', 'own'), request_key, idempotency_debit_state(request, response), created_at
      FROM request_result
     UNION ALL
    SELECT 'accept:v1', message_id, idempotency_acceptance_state(message, comparison), accepted_at FROM accepted_message;
CREATE TABLE t.expected AS
    SELECT r.operation, r.key, COALESCE(idempotency_fate(r.state, r.at, e.expired_before, e.forgotten_before), r.state) AS state, r.at
      FROM t.record AS r LEFT JOIN idempotency_expiry() AS e USING (operation);
SELECT count(*) FILTER (WHERE e.state = 'deleted') > 0 AS has_deletions,
       count(*) FILTER (WHERE e.state = 'gone' AND r.state <> 'gone') > 0 AS has_tombstones
  FROM t.expected AS e JOIN t.record AS r USING (operation, key);

SET client_min_messages = warning;
CALL purge_idempotency(7);
SELECT operation, key, e.state AS expected, r.state AS actual, r.at - e.at AS later
  FROM t.expected AS e LEFT JOIN t.record AS r USING (operation, key)
 WHERE e.state <> COALESCE(r.state, 'deleted') OR e.at <> r.at;
