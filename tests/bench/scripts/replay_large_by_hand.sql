\set account random(1, 1000)
SELECT request - 'trace' = :large::jsonb - 'trace', response FROM handwritten.record WHERE scope = :account AND operation = :operation AND request_key = :seeded;
