\set account random(1, :accounts)
\set key random(1000000000000000000, 9000000000000000000)
SELECT response FROM run_once(:account, 'order:' || 'v1', :key, :small, 'public.place_order(jsonb)');
