-- The SQL edition has no consume_batch, so those deliveries use accept_messages.
CREATE FUNCTION deliver_by_effect(subscriber text, id text, message jsonb) RETURNS boolean LANGUAGE sql AS
    'SELECT deliver_in_batch(subscriber, id, message)';
