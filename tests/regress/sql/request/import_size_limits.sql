-- An import applies max_request_bytes to the request, and max_response_bytes to the response.
\i tests/regress/helpers/start.psql
SELECT FROM configure_operation('pay:v1', '{"max_request_bytes": 100, "max_response_bytes": 200}');

-- jsonb adds 12 bytes to a string.
SELECT request, response, a.result, a.message, c.*
  FROM (VALUES (100, 200), (101, 200), (100, 201)) AS bytes (request, response),
       format($$SELECT 's', 'k%1$s-%2$s', to_jsonb(repeat('x', %1$s - 12)), to_jsonb(repeat('x', %2$s - 12)), 200, now()$$,
              request, response) AS query,
       t.attempt(format($$SELECT import_requests('pay:v1', %L)$$, query)) AS a
  LEFT JOIN LATERAL find_request_import_conflicts('pay:v1', query) AS c ON true;
