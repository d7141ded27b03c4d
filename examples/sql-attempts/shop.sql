-- The shop's tables and contracts.

-- One row for each attempt to charge an order, committed with that attempt.
CREATE TABLE payment (
    order_id text,
    request_key text,
    provider_key text NOT NULL,
    freed boolean NOT NULL DEFAULT false,    -- another key may pay the order
    PRIMARY KEY (order_id, request_key)
);
CREATE UNIQUE INDEX ON payment (order_id) WHERE NOT freed;
CREATE TABLE hold (request_key text PRIMARY KEY, hold text NOT NULL);
CREATE TABLE booking (
    operation text,
    order_id text,
    provider_id text NOT NULL UNIQUE,
    cents bigint NOT NULL,
    PRIMARY KEY (operation, order_id)
);

-- Like begin_attempt, but raises unique_violation if the request's order is paid, or another key may still pay it.
CREATE FUNCTION begin_charge(scope text, operation text, key text, request jsonb, token uuid)
RETURNS idempotency_attempt LANGUAGE plpgsql AS $$
DECLARE
    attempt idempotency_attempt := begin_attempt(scope, operation, key, request, token => token);
BEGIN
    IF attempt.state = 'acquired' THEN
        -- A purged key has no record, so only the booking shows that it has paid.
        IF EXISTS (SELECT FROM booking AS b WHERE (b.operation, b.order_id) = ($2, request->>'order')) THEN
            RAISE unique_violation USING MESSAGE = 'the order is already paid';
        END IF;
        UPDATE payment AS p SET freed = true
         WHERE p.order_id = request->>'order' AND NOT p.freed
           AND NOT EXISTS (SELECT FROM find_request($1, $2, p.request_key) WHERE state NOT IN ('refused', 'abandoned'));
        INSERT INTO payment VALUES (request->>'order', key, attempt.provider_key)
            ON CONFLICT (order_id, request_key) DO UPDATE SET provider_key = excluded.provider_key, freed = false;
    END IF;
    RETURN attempt;
END $$;

-- The provider deduplicates charges by idempotency key, and retains each key for 24 hours.
SELECT configure_operation('charge-card:v1', '{
    "repeatable": true, "lease": "1 minute", "transient_statuses": [429, 500, 502, 503, 504]}');
-- It does not deduplicate transfers, so an operator reconciles each one whose outcome is unknown.
SELECT configure_operation('pay-seller:v1', '{"lease": "1 minute", "transient_statuses": [429, 500, 502, 503, 504]}');
