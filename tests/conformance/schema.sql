-- What the tests need in addition to examples/http/schema.sql.
GRANT USAGE ON SCHEMA idempotency TO shop;
SELECT idempotency.grant_idempotency('shop', 'use', scopes => '{*}');
GRANT SELECT, INSERT ON orders, invitations, renewals TO shop;
GRANT SELECT, UPDATE ON payments TO shop;
GRANT EXECUTE ON FUNCTION begin_payment TO shop;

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
CREATE FUNCTION break_payment() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    PERFORM fail('42703') FROM orders WHERE id = NEW.order_id AND item = 'payment fails';
    RETURN NULL;
END $$;
CREATE TRIGGER at_charge AFTER UPDATE OF charge ON payments FOR EACH ROW EXECUTE FUNCTION break_payment();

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
