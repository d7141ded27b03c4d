-- A stored refusal takes its HTTP status from a PostgREST-style SQLSTATE such as PT409. Otherwise the status is 422.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
\pset null '(null)'

SELECT configure_operation('pay:v1', '{"save_refusals": true, "refusal_sqlstates": ["P0001", "PT404", "PT409", "PT503", "PT999", "PTABC"], "transient_statuses": [503]}');
SELECT raised, o.state, o.replayed, o.http_status, o.sqlstate
  FROM unnest('{P0001,PT404,PT409,PT409,PT999,PTABC}'::text[]) WITH ORDINALITY AS r (raised, n),
       run_once('shop', 'pay:v1', raised, jsonb_build_object('amount', 1, 'raise', raised), 'pay(jsonb)') AS o ORDER BY n;
SELECT state, http_status FROM find_request('shop', 'pay:v1', 'PT404');
-- If that status is in transient_statuses, the refusal is not stored.
SELECT state, http_status, sqlstate FROM run_once('shop', 'pay:v1', 'busy', '{"amount": 1, "raise": "PT503"}', 'pay(jsonb)');
SELECT count(*) FROM find_request('shop', 'pay:v1', 'busy');
-- A refusal that an earlier version stored with status 422 replays with that status.
UPDATE idempotency_record SET http_status = 422 WHERE request_key = 'PT409';
SELECT replayed, http_status, sqlstate FROM run_once('shop', 'pay:v1', 'PT409', '{"amount": 1, "raise": "PT409"}', 'pay(jsonb)');
