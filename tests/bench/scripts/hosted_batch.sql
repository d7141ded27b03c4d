\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
SELECT count(*) FROM accept_messages(:account, ARRAY(SELECT :key || n::text FROM generate_series(1, 100) AS n), array_fill(:small::jsonb, ARRAY[100]));
