\set account random(1, 1000)
SELECT response FROM reserve_request(:account, 'order:' || 'v1', :seeded, :small);
