-- The payment recipe. It needs your table orders (id integer PRIMARY KEY, customer text, cents integer).

-- Each customer's saved card, by its IDs at Stripe.
CREATE TABLE cards (
    customer        text PRIMARY KEY,
    stripe_customer text NOT NULL,
    payment_method  text NOT NULL
);

-- One row for each key that tries to pay, committed before the card is charged.
CREATE TABLE payments (
    provider_key text PRIMARY KEY,
    customer     text NOT NULL,
    request_key  text NOT NULL,
    order_id     integer REFERENCES orders,
    intent       text UNIQUE,   -- the ID of the PaymentIntent
    -- Only restore.py writes 'unmatched'.
    state        text NOT NULL CHECK (state IN ('open', 'paid', 'freed', 'unmatched'))
);
CREATE UNIQUE INDEX ON payments (order_id) WHERE state <> 'freed';
-- The recovery job reads these rows every minute.
CREATE INDEX payments_open ON payments (intent) WHERE state = 'open';

-- Returns no row unless the customer has a card, and the order is theirs and unpaid.
CREATE FUNCTION payment_terms(customer text, order_id integer)
RETURNS TABLE (cents integer, stripe_customer text, payment_method text)
BEGIN ATOMIC
    SELECT o.cents, c.stripe_customer, c.payment_method
      FROM orders AS o JOIN cards AS c USING (customer)
     WHERE o.customer = $1 AND o.id = $2
       AND NOT EXISTS (SELECT FROM payments WHERE order_id = $2 AND state <> 'freed');
END;

-- Returns the ID to confirm. Returns no row if the order has changed, if another key
-- has reserved it, or if the recovery job has already refused this key.
CREATE FUNCTION begin_payment(provider_key text, customer text, request_key text,
                              order_id integer, intent text, cents integer)
RETURNS TABLE (intent text)
BEGIN ATOMIC
    -- If a crash lost this row, the job would conclude that nothing was charged.
    SELECT set_config('synchronous_commit', 'on', true)
     WHERE current_setting('synchronous_commit') <> 'remote_apply';
    INSERT INTO payments
    SELECT $1, $2, $3, $4, $5, 'open' FROM orders
     WHERE (id, customer, cents) = ($4, $2, $6) FOR SHARE
        ON CONFLICT DO NOTHING RETURNING intent;
END;

-- One message for each paid order. Its ID is that of the PaymentIntent, which a restore does not change.
CREATE TABLE payment_outbox (
    message_id text PRIMARY KEY,
    order_id   integer NOT NULL REFERENCES orders
);

-- Records the status of a PaymentIntent. Only the two final statuses change its row, and only once.
CREATE FUNCTION finish_payment(intent text, status text) RETURNS void
BEGIN ATOMIC
    WITH finished AS (
        UPDATE payments SET state = CASE $2 WHEN 'succeeded' THEN 'paid' ELSE 'freed' END
         WHERE intent = $1 AND state = 'open' AND $2 IN ('succeeded', 'canceled')
        RETURNING order_id, state)
    INSERT INTO payment_outbox
    SELECT $1, order_id FROM finished WHERE state = 'paid';
END;

SELECT idempotency.configure_operation('charge:v1', '{"retention": "90 days"}');

-- When the recovery job last ran to its end, and reached Stripe. An alert reads this.
-- The job updates it about every five minutes.
CREATE TABLE recovery_jobs (
    operation    text PRIMARY KEY,
    succeeded_at timestamptz NOT NULL DEFAULT now()
);
INSERT INTO recovery_jobs VALUES ('charge:v1');
