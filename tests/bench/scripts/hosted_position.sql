\set account random(1, 1000)
SELECT accept_position('ledger', :account, (date_part('epoch', clock_timestamp()) * 1e6)::int8);
