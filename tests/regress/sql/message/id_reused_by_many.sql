-- Thousands of small messages reuse the ID of one large message. The cost of each comparison must depend on the small
-- message, not on the large one.
\i tests/regress/helpers/start.psql

-- With ignored paths, which require parsing the whole stored message, every small message is a mismatch.
SELECT configure_operation('accept:v1', '{"ignored_paths": ["/sent_at"]}');
CREATE TABLE large AS SELECT jsonb_build_object('sent_at', 1, 'lines', jsonb_agg(jsonb_build_object('n', n, 'text', repeat('x', 70)))) AS message
  FROM generate_series(1, 20000) AS n;
SELECT verdict, count(*), min(ordinality)
  FROM large, accept_messages('s', array_fill('id'::text, '{10000}'), message || (SELECT array_agg(jsonb_build_object('n', n)) FROM generate_series(1, 9999) AS n))
 GROUP BY 1 ORDER BY 1;
SELECT verdict, count(*), min(ordinality)
  FROM large, accept_messages('s', array_fill('id'::text, '{10000}'), (SELECT array_agg(jsonb_build_object('n', n)) FROM generate_series(1, 9999) AS n) || (message || '{"sent_at": 2}'))
 GROUP BY 1 ORDER BY 1;
-- The result is the same with plain jsonb equality.
SELECT drop_operation('accept:v1');
SELECT verdict, count(*), min(ordinality)
  FROM large, accept_messages('plain', array_fill('id'::text, '{10000}'), message || (SELECT array_agg(jsonb_build_object('n', n)) FROM generate_series(1, 9999) AS n))
 GROUP BY 1 ORDER BY 1;
