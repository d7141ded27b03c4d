-- What the tests need in addition to examples/http/schema.sql.
GRANT USAGE ON SCHEMA idempotency TO shop, jobs;
SELECT idempotency.grant_idempotency('shop', 'use', scopes => '{*}');
SELECT idempotency.grant_idempotency('jobs', 'operate', scopes => '{*}');
GRANT SELECT, INSERT ON orders, invitations, labels TO shop;
-- As in docs/payments.md.
GRANT SELECT ON cards TO shop;
GRANT SELECT, UPDATE (item) ON orders TO shop;
GRANT SELECT, INSERT, UPDATE ON payments TO shop, jobs;
GRANT INSERT ON payment_outbox TO shop, jobs;
GRANT SELECT, UPDATE ON recovery_jobs TO jobs;

CREATE TABLE stock (customer text PRIMARY KEY, sold integer NOT NULL);
GRANT SELECT, UPDATE ON stock TO shop;

SELECT idempotency.configure_operation('strict:v1', '{"transient_statuses": [423], "max_response_bytes": 2000}');
SELECT idempotency.configure_operation('repeat:v1', '{"repeatable": true}');
SELECT idempotency.configure_operation('harmless:v1', '{"retention": "7 days", "reconcile": false, "repeatable": true}');

CREATE FUNCTION fail(code text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE 'secret detail' USING ERRCODE = code;
END $$;

-- A bad deployment: the charge for this item cannot be recorded.
CREATE FUNCTION break_payment() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN
    PERFORM fail('42703') FROM orders WHERE id = NEW.order_id AND item = 'payment fails';
    RETURN NULL;
END $$;
CREATE TRIGGER at_charge AFTER UPDATE OF state ON payments FOR EACH ROW EXECUTE FUNCTION break_payment();

-- The recovery job's row waits while a test holds the advisory lock.
CREATE FUNCTION hold_fence() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM pg_advisory_xact_lock_shared(1);
    RETURN NEW;
END $$;
CREATE TRIGGER at_fence BEFORE INSERT ON payments FOR EACH ROW WHEN (NEW.intent IS NULL) EXECUTE FUNCTION hold_fence();

-- An order for one of these items fails at COMMIT, or waits while a test holds the advisory lock.
CREATE FUNCTION interrupt() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.item LIKE 'commit fails %' THEN
        PERFORM fail(right(NEW.item, 5));
    END IF;
    PERFORM pg_advisory_xact_lock_shared(1);
    RETURN NULL;
END $$;
CREATE TRIGGER at_insert AFTER INSERT ON orders
    FOR EACH ROW WHEN (NEW.item = 'insert waits') EXECUTE FUNCTION interrupt();
CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON orders INITIALLY DEFERRED
    FOR EACH ROW WHEN (NEW.item LIKE 'commit %') EXECUTE FUNCTION interrupt();
