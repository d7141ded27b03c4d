-- The shop's tables and contracts.

CREATE TABLE hold (order_id text PRIMARY KEY, hold text NOT NULL);
CREATE TABLE booking (
    operation text,
    order_id text,
    provider_id text NOT NULL UNIQUE,
    cents bigint NOT NULL,
    PRIMARY KEY (operation, order_id)
);

-- The provider deduplicates charges by idempotency key, and retains each key for 24 hours.
SELECT configure_operation('charge-card:v1', '{
    "repeatable": true, "repeatable_for": "23 hours", "lease": "1 minute", "transient_statuses": [429, 500, 502, 503, 504]}');
-- It does not deduplicate transfers, so an operator reconciles each one whose outcome is unknown.
SELECT configure_operation('pay-seller:v1', '{"lease": "1 minute", "transient_statuses": [429, 500, 502, 503, 504]}');
