-- Large bodies use lz4 where the server supports it, and replay unchanged.
\i tests/regress/helpers/start.psql
SELECT CASE WHEN 'lz4' = ANY (enumvals) THEN 'lz4' ELSE 'pglz' END AS method, to_jsonb(repeat('body ', 2000)) AS body
  FROM pg_settings WHERE name = 'default_toast_compression' \gset
INSERT INTO account VALUES (1, 0);
SELECT r.replayed, r.response = :'body' AS is_whole, accept_message('s', 'k', :'body'), consume_once('s', md5('k')::uuid, 1, 5, :'body')
  FROM run_sql_once('s', 'test:v1', 'k', :'body', 'SELECT $1') AS r;
\g
SELECT pg_column_compression(r.request) = :'method' AS request, pg_column_compression(r.response) = :'method' AS response,
       pg_column_compression(a.message) = :'method' AS accepted, pg_column_compression(p.message) = :'method' AS processed
  FROM idempotency_record AS r, accepted_message AS a, processed_message AS p;
