-- What the general functions and the inbox perform here: each pays into an account, and leaves a row that
-- nothing keeps from being there twice. So does what is refused for good, without a payment.
CREATE TABLE effect (
    kind text NOT NULL,
    owner text NOT NULL,
    key text NOT NULL,
    account_id bigint NOT NULL,
    amount bigint NOT NULL,
    is_paid boolean NOT NULL DEFAULT true
);

CREATE FUNCTION movement(account_id bigint, amount bigint) RETURNS jsonb IMMUTABLE LANGUAGE sql AS
    $$SELECT jsonb_build_object('account', account_id, 'amount', amount)$$;

CREATE FUNCTION pay_in(kind text, owner text, key text, movement jsonb) RETURNS jsonb LANGUAGE sql AS $$
    INSERT INTO effect VALUES (kind, owner, key, (movement ->> 'account')::bigint, (movement ->> 'amount')::bigint);
    UPDATE account SET balance = balance + (movement ->> 'amount')::bigint
     WHERE account_id = (movement ->> 'account')::bigint
    RETURNING jsonb_build_object('balance', balance);
$$;

CREATE FUNCTION deposit(request jsonb) RETURNS jsonb LANGUAGE sql AS
    $$SELECT pay_in('Deposit', r.scope, r.request_key, request) FROM current_request() AS r$$;

-- The same in steps. One key in ten is refused for good, whoever asks in this way first.
CREATE FUNCTION deposit_by_hand(scope text, key text, request jsonb, patience interval) RETURNS idempotency_outcome
LANGUAGE plpgsql AS $$
DECLARE
    outcome idempotency_outcome;
BEGIN
    outcome := reserve_request(scope, 'deposit:v1', key, request, patience);
    IF outcome.state <> 'acquired' THEN
        RETURN outcome;
    ELSIF key LIKE '%7' THEN
        INSERT INTO effect VALUES ('Deposit', scope, key, (request ->> 'account')::bigint, (request ->> 'amount')::bigint, false);
        RETURN refuse_request(scope, 'deposit:v1', key, '{"refused": true}');
    END IF;
    RETURN complete_request(scope, 'deposit:v1', key, pay_in('Deposit', scope, key, request));
END $$;

CREATE FUNCTION deliver(subscriber text, id text, message jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF NOT accept_message(subscriber, id, message) THEN
        RETURN false;
    END IF;
    PERFORM pay_in('Delivery', subscriber, id, message);
    RETURN true;
END $$;

-- A batch reports as a verdict what accept_message raises: here it is raised too.
CREATE FUNCTION is_accepted(verdict text, sqlstate text DEFAULT NULL, message text DEFAULT NULL) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    CASE verdict
        WHEN 'accepted', 'applied' THEN RETURN true;
        WHEN 'duplicate' THEN RETURN false;
        WHEN 'mismatch' THEN RAISE 'mismatch' USING ERRCODE = '22023', CONSTRAINT = 'idempotency_request_mismatch';
        WHEN 'abandoned' THEN RAISE 'abandoned' USING ERRCODE = '22023', CONSTRAINT = 'idempotency_abandoned';
        WHEN 'gone' THEN RAISE 'gone' USING ERRCODE = '22023', CONSTRAINT = 'idempotency_gone';
        WHEN 'failed' THEN RAISE '%', is_accepted.message USING ERRCODE = is_accepted.sqlstate;
    END CASE;
END $$;

CREATE FUNCTION deliver_in_batch(subscriber text, id text, message jsonb) RETURNS boolean LANGUAGE plpgsql AS $$
BEGIN
    IF NOT (SELECT is_accepted(verdict) FROM accept_messages(subscriber, ARRAY[id], ARRAY[message])) THEN
        RETURN false;
    END IF;
    PERFORM pay_in('Delivery', subscriber, id, message);
    RETURN true;
END $$;

-- A batch of one item and its repetition. A refusal is raised, which frees the key as debit_once() does.
CREATE FUNCTION debit_in_batch(id bigint, key text, amount bigint, OUT replayed boolean, OUT response jsonb)
LANGUAGE plpgsql AS $$
DECLARE
    verdict text;
BEGIN
    SELECT min(b.verdict), bool_and(b.replayed), (array_agg(b.response))[2] INTO verdict, replayed, response
      FROM debit_batch(ARRAY[id, id], ARRAY[key, key], ARRAY[amount, amount]) AS b;
    IF verdict = 'refused' THEN
        RAISE 'insufficient balance' USING CONSTRAINT = 'idempotency_insufficient_balance';
    END IF;
    PERFORM is_accepted(verdict) WHERE verdict <> 'completed';
END $$;

CREATE FUNCTION deposit_all(scopes text[], keys text[], requests jsonb[]) RETURNS TABLE (n bigint, response jsonb)
LANGUAGE sql AS $$SELECT n, pay_in('Deposit', s, k, r) FROM unnest(scopes, keys, requests) WITH ORDINALITY AS u (s, k, r, n)$$;

CREATE FUNCTION deposit_in_batch(scope text, key text, request jsonb, OUT replayed boolean, OUT response jsonb)
LANGUAGE plpgsql AS $$
DECLARE
    verdict text;
BEGIN
    SELECT min(b.verdict), bool_and(b.replayed), (array_agg(b.response))[2] INTO verdict, replayed, response
      FROM run_batch(ARRAY[scope, scope], 'deposit:v1', ARRAY[key, key], ARRAY[request, request],
                     'deposit_all(text[], text[], jsonb[])') AS b;
    PERFORM is_accepted(verdict) WHERE verdict NOT IN ('completed', 'refused');
END $$;

-- For a trigger that comes and goes.
CREATE FUNCTION pass() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
