-- The calls of application.sql. Every run after the first replays them, and prints the same results.
SELECT r.replayed, r.response FROM generate_series(1, 20) AS n, debit_request(1 + n % 10, 'debit ' || n, n) AS r;
SELECT r.replayed, r.http_status, md5(r.response::text)
  FROM generate_series(1, 20) AS n,
       jsonb_build_object('x', 1e400, 'a', ARRAY[n, NULL], 'large', repeat('lamp', n * 100)) AS body,
       run_once('shop', 'sell:v1', 'é ' || n, body, 'public.sell(jsonb)', 201) AS r;
SELECT CASE WHEN state = 'acquired' THEN refuse_request('shop', 'quote:v1', 'k', '"no"', 409) ELSE r END
  FROM reserve_request('shop', 'quote:v1', 'k', '{}') AS r;
SELECT consume_once('ledger', md5('m')::uuid, 1, 5, '{"n": 1}');
SELECT verdict FROM accept_messages('mailer', '{m-1, m-2}', '{1, 2}');
SELECT state FROM abandon_request('1', 'debit:v1', 'abandoned');
SELECT state FROM abandon_request('shop', 'sell:v1', 'abandoned');
SELECT state FROM abandon_request('mailer', 'accept:v1', 'abandoned');
SELECT count(*) FROM public.sale;
