-- The leanest hand-written equivalents that are correct: a retry gets the stored response, a different request is
-- rejected, and the effect commits once under concurrency. They check no grant or contract, and do not wait for a
-- replayed record to be durable. tests/life/test_benchmark_baselines.py tests them, with their scripts.
CREATE SCHEMA by_hand;
CREATE TABLE by_hand.account (account_id bigint PRIMARY KEY, balance bigint NOT NULL CHECK (balance >= 0));

-- Stands for the error that an application raises when its comparison of the requests fails.
CREATE FUNCTION by_hand.reject() RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION 'idempotency key reused with different request' USING ERRCODE = '22023';
END
$$;

-- A table only for debits needs neither an operation nor jsonb. It has no foreign key, because the UPDATE before each
-- INSERT finds and locks the account.
CREATE TABLE by_hand.debit (
    account_id bigint,
    request_key text COLLATE "C",
    amount bigint NOT NULL,
    balance bigint NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (account_id, request_key)
);

-- Looks up the key first, so that a replay writes nothing and a first call writes its record once. The primary key
-- arbitrates: the loser of a race undoes its debit and replays.
CREATE FUNCTION by_hand.debit_once(p_account_id bigint, p_request_key text, p_amount bigint)
RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    v_amount bigint;
    v_balance bigint;
BEGIN
    IF p_account_id IS NULL OR coalesce(p_request_key, '') = '' OR p_amount IS NULL OR p_amount <= 0 THEN
        RAISE EXCEPTION 'key and positive amount required' USING ERRCODE = '22023';
    END IF;

    -- A second round follows only a failed debit or a lost race.
    FOR round IN 1..4 LOOP
        SELECT amount, balance INTO v_amount, v_balance FROM by_hand.debit
         WHERE account_id = p_account_id AND request_key = p_request_key;
        IF FOUND THEN
            IF v_amount <> p_amount THEN
                RAISE EXCEPTION 'idempotency key reused with different request' USING ERRCODE = '22023';
            END IF;
            RETURN v_balance;
        END IF;

        UPDATE by_hand.account SET balance = balance - p_amount
         WHERE account_id = p_account_id AND balance >= p_amount
        RETURNING balance INTO v_balance;
        IF FOUND THEN
            INSERT INTO by_hand.debit VALUES (p_account_id, p_request_key, p_amount, v_balance) ON CONFLICT DO NOTHING;
            IF FOUND THEN
                RETURN v_balance;
            END IF;
            UPDATE by_hand.account SET balance = balance + p_amount WHERE account_id = p_account_id;
        ELSIF round > 1 THEN
            RAISE EXCEPTION 'insufficient balance' USING ERRCODE = 'P0001';
        ELSE
            -- A concurrent call with this key may have taken the money. It holds the account until it ends.
            PERFORM FROM by_hand.account WHERE account_id = p_account_id FOR NO KEY UPDATE;
            IF NOT FOUND THEN
                RAISE EXCEPTION 'account does not exist' USING ERRCODE = '23503';
            END IF;
        END IF;
    END LOOP;
    RAISE EXCEPTION 'could not reserve the key' USING ERRCODE = '40001';
END
$$;

-- The tables of consume_statement.sql and accept_statement.sql. Unlike the other baselines, these statements skip a
-- redelivery without comparing it.
CREATE TABLE by_hand.credit (
    subscriber text COLLATE "C",
    message_id uuid,
    account_id bigint NOT NULL,
    amount bigint NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (subscriber, message_id)
);
CREATE TABLE by_hand.message (
    subscriber text COLLATE "C",
    message_id text COLLATE "C",
    message jsonb,
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (subscriber, message_id)
);

-- The table of run_statement.sql and reserve_by_hand.sql.
CREATE TABLE by_hand.record (
    scope text COLLATE "C",
    operation text COLLATE "C",
    request_key text COLLATE "C",
    request jsonb NOT NULL,
    response jsonb,
    http_status int4,
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (scope, operation, request_key)
);

-- Both editions compress large bodies with lz4 where the server has it.
DO $$
BEGIN
    ALTER TABLE by_hand.record ALTER request SET COMPRESSION lz4, ALTER response SET COMPRESSION lz4;
EXCEPTION WHEN feature_not_supported THEN
    RAISE NOTICE 'this server was built without lz4';
END
$$;

-- The table of attempt_by_hand.sql. The index finds expired leases. There is no history and no provider key.
CREATE TABLE by_hand.attempt (LIKE by_hand.record INCLUDING ALL, token uuid, lease_until timestamptz);
CREATE INDEX ON by_hand.attempt (lease_until) WHERE lease_until IS NOT NULL;

-- run_once() for an effect of any number of statements.
CREATE SCHEMA reserving;
CREATE TABLE reserving.account (LIKE by_hand.account INCLUDING ALL);
CREATE TABLE reserving.record (LIKE by_hand.record INCLUDING ALL);
CREATE FUNCTION reserving.take(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    left_over bigint;
BEGIN
    UPDATE reserving.account SET balance = balance - (request ->> 'amount')::bigint
     WHERE account_id = (request ->> 'account_id')::bigint
    RETURNING balance INTO left_over;
    RETURN jsonb_build_object('balance', left_over);
END
$$;

-- Inserts the key before the effect. A duplicate therefore waits for the key and never runs the effect, which could
-- fail because of the first call's changes.
CREATE FUNCTION reserving.run_once(
    p_scope text, p_operation text, p_key text, p_request jsonb, OUT replayed bool, OUT response jsonb
) LANGUAGE plpgsql AS $$
DECLARE
    place tid;
    is_same bool;
BEGIN
    -- A second round follows only if the record was purged between the INSERT and the SELECT.
    LOOP
        INSERT INTO reserving.record (scope, operation, request_key, request)
        VALUES (p_scope, p_operation, p_key, p_request) ON CONFLICT DO NOTHING RETURNING ctid INTO place;
        IF FOUND THEN
            response := reserving.take(p_request);
            UPDATE reserving.record SET response = run_once.response WHERE ctid = place;
            replayed := false;
            RETURN;
        END IF;
        SELECT true, r.response, r.request = p_request INTO replayed, response, is_same FROM reserving.record AS r
         WHERE r.scope = p_scope AND r.operation = p_operation AND r.request_key = p_key;
        IF is_same THEN
            RETURN;
        ELSIF FOUND THEN
            PERFORM by_hand.reject();
        END IF;
    END LOOP;
END
$$;

-- The statements of reserve_by_hand.sql and attempt_by_hand.sql as functions, which keep their plans even if the client
-- prepares nothing.
CREATE FUNCTION reserving.reserve(
    p_scope text, p_operation text, p_key text, p_request jsonb,
    OUT acquired bool, OUT response jsonb, OUT http_status int4
) LANGUAGE plpgsql AS $$
DECLARE
    is_same bool;
BEGIN
    INSERT INTO reserving.record (scope, operation, request_key, request)
    VALUES (p_scope, p_operation, p_key, p_request) ON CONFLICT DO NOTHING;
    acquired := FOUND;
    IF NOT acquired THEN
        SELECT r.request = p_request, r.response, r.http_status INTO STRICT is_same, response, http_status
          FROM reserving.record AS r WHERE r.scope = p_scope AND r.operation = p_operation AND r.request_key = p_key;
        PERFORM by_hand.reject() WHERE NOT is_same;
    END IF;
END
$$;

CREATE FUNCTION reserving.complete(p_scope text, p_operation text, p_key text, p_response jsonb, p_status int4)
RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    UPDATE reserving.record SET response = p_response, http_status = p_status
     WHERE scope = p_scope AND operation = p_operation AND request_key = p_key;
END
$$;

CREATE TABLE reserving.attempt (LIKE by_hand.attempt INCLUDING ALL);
CREATE FUNCTION reserving.begin_attempt(
    p_scope text, p_operation text, p_key text, p_request jsonb,
    OUT acquired bool, OUT token uuid, OUT response jsonb, OUT http_status int4
) LANGUAGE plpgsql AS $$
DECLARE
    is_same bool;
BEGIN
    INSERT INTO reserving.attempt AS a (scope, operation, request_key, request, token, lease_until)
    VALUES (p_scope, p_operation, p_key, p_request, gen_random_uuid(), clock_timestamp() + interval '1 minute')
    ON CONFLICT DO NOTHING RETURNING a.token INTO token;
    acquired := FOUND;
    IF NOT acquired THEN
        SELECT a.request = p_request, a.response, a.http_status INTO STRICT is_same, response, http_status
          FROM reserving.attempt AS a WHERE a.scope = p_scope AND a.operation = p_operation AND a.request_key = p_key;
        PERFORM by_hand.reject() WHERE NOT is_same;
    END IF;
END
$$;

CREATE FUNCTION reserving.complete_attempt(
    p_scope text, p_operation text, p_key text, p_token uuid, p_response jsonb, p_status int4
) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
    UPDATE reserving.attempt SET response = p_response, http_status = p_status, lease_until = NULL
     WHERE scope = p_scope AND operation = p_operation AND request_key = p_key
       AND token = p_token AND lease_until IS NOT NULL;
    RETURN FOUND;
END
$$;
