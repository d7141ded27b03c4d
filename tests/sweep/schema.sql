-- The tables that the workers write, and their roles. It needs an edition in the schema idempotency, and the role shop.
CREATE TABLE payment (key text PRIMARY KEY);
-- Shows how often `record` has committed, and at which isolation level.
CREATE TABLE record_run (key text, isolation text DEFAULT current_setting('transaction_isolation'));
GRANT SELECT, INSERT ON payment, record_run TO shop;

-- An application that connects as this role must ask for each writable transaction.
CREATE ROLE reader LOGIN IN ROLE shop;
ALTER ROLE reader SET default_transaction_read_only = on;
