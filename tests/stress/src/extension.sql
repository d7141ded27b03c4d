-- The part of the workload that needs the extension.
CREATE FUNCTION credit(message jsonb) RETURNS jsonb LANGUAGE sql AS
    $$SELECT pay_in('Delivery', r.scope, r.request_key, message) FROM current_request() AS r$$;

CREATE FUNCTION deliver_by_effect(subscriber text, id text, message jsonb) RETURNS boolean LANGUAGE sql AS
    $$SELECT is_accepted(verdict, sqlstate, message) FROM consume_batch(subscriber, ARRAY[id], ARRAY[message], 'credit(jsonb)', 'stop')$$;
