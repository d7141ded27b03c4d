-- Numbers are normalized for comparison only. Stored and returned values keep their trailing zeros.
\i tests/regress/helpers/start.psql
SELECT configure_operation('redacted:v1', '{"keep_request": "redacted", "redacted_request_paths": ["/card"],
                           "keep_response": "redacted", "redacted_response_paths": ["/items/*/code"], "default_values": {"fee": 0.50}}');
SELECT operation, r.replayed, r.http_status, r.response
  FROM unnest('{whole:v1,redacted:v1}'::text[]) AS operation, unnest('{100.00,100}'::numeric[]) AS total,
       run_sql_once('s', operation, 'k', jsonb_build_object('total', total, 'card', 1),
           $$SELECT '{"total": 100.00, "items": [{"price": 0.10, "code": 7}], "$http_status": 201.0}'::jsonb$$) AS r
 ORDER BY 1, 2;
SELECT operation, request, comparison -> 'defaults' AS defaults FROM idempotency_record ORDER BY 1;
