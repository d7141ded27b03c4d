\set account random(1, 1000)
SELECT replayed, response FROM reserve_request(:account, :operation, :seeded, :large);
