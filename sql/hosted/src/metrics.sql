-- The view idempotency_metrics is shared with the extension. Counting calls needs shared memory, so in this edition the
-- view's counters are NULL.

-- This edition cannot observe commits, so the table stays empty. It exists because idempotency_estimate reads it.
CREATE TABLE @extschema@.idempotency_late_transaction (
    transaction_id xid NOT NULL,
    seen_at timestamptz,
    last_transaction_id xid
);
ALTER TABLE @extschema@.idempotency_late_transaction REPLICA IDENTITY FULL;

-- Replaces the extension's source of call counters. Its only row names no operation, and says why nothing is counted.
CREATE FUNCTION @extschema@.idempotency_call_counts() RETURNS TABLE (
    operation text, counted_since timestamptz, executed int8, replayed int8, refused int8, mismatched int8, gone int8,
    waited int8, in_progress int8, oldest_replay int8, without_key int8, not_counted_because text
)
LANGUAGE sql STABLE ROWS 1
BEGIN ATOMIC
    SELECT NULL, NULL::timestamptz, 0, 0, 0, 0, 0, 0, 0, 0, 0, 'the SQL edition does not count calls';
END;
