\set account random(1, 1000)
SELECT accept_message(:account, :seeded, :small);
