-- Holds an estimate before metered work, and charges the real cost
-- afterward. Load this file after ledger.sql.
--
-- A hold is in one of these states:
--
--   state     expires_at  cost  is_unpaid  the ledger has
--   open      set         NULL  false      hold
--   expired   NULL        NULL  false      hold, release
--   paid      NULL        set   false      hold, release, any usage
--   unpaid    NULL        set   true       the same as before settle
--
-- Each routine locks the hold first, and the account only through
-- book, because webapp has no UPDATE privilege on account. book skips
-- a duplicate, so a hold's credits are released only once.

CREATE TABLE hold (
    hold_id text PRIMARY KEY,
    account_id bigint NOT NULL,
    amount bigint NOT NULL,
    expires_at timestamptz
        DEFAULT clock_timestamp() + interval '1 hour',
    cost bigint,
    is_unpaid boolean NOT NULL DEFAULT false);
CREATE INDEX ON hold (expires_at) WHERE expires_at IS NOT NULL;
CREATE INDEX ON hold (account_id) WHERE is_unpaid;

-- Pays the buyer's debts, deducts the estimate, and returns the ID of
-- a new hold. Fails with P0001 unless the balance covers all of that.
--
-- It takes no key, because a replayed hold might already be settled or
-- expired. The route or attempt around it must recognize retries.
CREATE FUNCTION hold(buyer bigint, estimate credits)
RETURNS text LANGUAGE plpgsql AS $$
DECLARE
    id text := gen_random_uuid();
    debt hold;
BEGIN
    FOR debt IN UPDATE hold SET is_unpaid = false
                 WHERE account_id = buyer AND is_unpaid RETURNING *
    LOOP
        PERFORM book('release', debt.hold_id, buyer, debt.amount);
        PERFORM book('usage', debt.hold_id, buyer, -debt.cost);
    END LOOP;
    PERFORM book('hold', id, buyer, -estimate);
    INSERT INTO hold (hold_id, account_id, amount)
    VALUES (id, buyer, estimate);
    RETURN id;
END $$;

-- Releases a hold and charges the cost, even if the hold has expired.
-- If the balance is too low, it does neither, and records a debt.
-- Returns false for a duplicate, which changes nothing.
CREATE FUNCTION settle(buyer bigint, hold_id text, cost bigint)
RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    held hold;
    reason text;
BEGIN
    IF cost IS NULL OR cost < 0 THEN
        RAISE 'cost must be zero or more' USING ERRCODE = '22023';
    END IF;
    SELECT * INTO held FROM hold AS h
     WHERE h.hold_id = settle.hold_id AND h.account_id = buyer
       FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RAISE 'no such hold' USING ERRCODE = '22023',
            HINT = 'Pass the buyer and the result of one call of hold.';
    ELSIF held.cost <> cost THEN
        RAISE 'hold was already settled with another cost'
            USING ERRCODE = '22023', HINT = 'The first cost is final.';
    ELSIF held.cost = cost THEN
        RETURN false;
    END IF;
    BEGIN
        PERFORM book('release', hold_id, buyer, held.amount);
        PERFORM book('usage', hold_id, buyer, -cost) WHERE cost > 0;
    EXCEPTION WHEN raise_exception THEN
        GET STACKED DIAGNOSTICS reason = CONSTRAINT_NAME;
        IF reason <> 'idempotency_insufficient_balance' THEN
            RAISE;
        END IF;
        -- The release is rolled back too, so the credits stay held.
        held.is_unpaid := true;
    END;
    UPDATE hold AS h
       SET cost = settle.cost, is_unpaid = held.is_unpaid,
           expires_at = NULL
     WHERE h.hold_id = settle.hold_id;
    RETURN true;
END $$;

-- Releases the credits of expired holds, each in its own transaction.
-- After an error, it warns, and leaves that hold to the next run.
-- CALL it every minute, outside a transaction block.
CREATE PROCEDURE release_holds() LANGUAGE plpgsql AS $$
DECLARE
    expired hold;
    busy_accounts bigint[] := '{}';
BEGIN
    -- At a higher level, a concurrent booking would fail a release, or
    -- fail its COMMIT and so stop the job.
    COMMIT;
    SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
    FOR expired IN SELECT * FROM hold WHERE expires_at < now()
                    ORDER BY expires_at
    LOOP
        CONTINUE WHEN expired.account_id = ANY (busy_accounts);
        -- Below deadlock_timeout, so that the job yields to a request.
        SET LOCAL lock_timeout = '200ms';
        BEGIN
            -- "cost IS NULL" skips a hold that was settled meanwhile.
            -- With a condition on expires_at instead, the planner can
            -- choose that column's index, and take quadratic time.
            UPDATE hold SET expires_at = NULL
             WHERE hold_id = expired.hold_id AND cost IS NULL;
            IF FOUND THEN
                PERFORM book('release', expired.hold_id,
                             expired.account_id, expired.amount);
            END IF;
        EXCEPTION
            WHEN lock_not_available THEN
                busy_accounts := busy_accounts || expired.account_id;
                RAISE WARNING 'skipping the holds of busy account %',
                    expired.account_id;
            WHEN OTHERS THEN
                RAISE WARNING 'could not release hold %: %',
                    expired.hold_id, SQLERRM;
        END;
        COMMIT AND CHAIN;
    END LOOP;
END $$;

GRANT SELECT, INSERT, UPDATE ON hold TO webapp;
