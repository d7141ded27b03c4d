-- The extension and its baselines. Each has separate tables, so that none reads another's dead rows.
CREATE EXTENSION idempotency SCHEMA public;
SELECT grant_idempotency(role, 'use', scopes => '{*}') FROM unnest('{bench,bench_spi}'::regrole[]) AS role;

-- An UPDATE without a key.
CREATE SCHEMA bare;
CREATE TABLE bare.account (LIKE public.account INCLUDING ALL);

-- The effect of run_once(), in PL/pgSQL, which caches its plan. run_sql_once() is given the UPDATE itself.
CREATE SCHEMA effect;
CREATE TABLE effect.account (LIKE public.account INCLUDING ALL);
CREATE FUNCTION effect.take(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    left_over bigint;
BEGIN
    UPDATE effect.account SET balance = balance - (request ->> 'amount')::bigint
     WHERE account_id = (request ->> 'account_id')::bigint
    RETURNING balance INTO left_over;
    RETURN jsonb_build_object('balance', left_over);
END
$$;

-- The debits' tables have no foreign key, because the UPDATE before each INSERT finds and locks the account.
CREATE SCHEMA one_statement;
CREATE TABLE one_statement.account (LIKE public.account INCLUDING ALL);
CREATE TABLE one_statement.request_result (LIKE public.request_result INCLUDING ALL);

-- A table only for debits needs neither an operation nor jsonb.
CREATE SCHEMA typed;
CREATE TABLE typed.account (LIKE public.account INCLUDING ALL);
CREATE TABLE typed.debit (
    account_id bigint,
    request_key text COLLATE "C",
    amount bigint NOT NULL,
    balance bigint NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (account_id, request_key)
);

-- A debit that also handles retries. It looks up the key first, so that a replay writes nothing and a first call
-- writes its record once. The primary key arbitrates: the loser of a race undoes its debit and replays.
CREATE SCHEMA by_hand;
CREATE TABLE by_hand.account (LIKE public.account INCLUDING ALL);
CREATE TABLE by_hand.debit (LIKE typed.debit INCLUDING ALL);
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

-- The baseline of run_once(): the least that stores the request and the response of any operation.
CREATE SCHEMA minimal;
CREATE TABLE minimal.account (LIKE public.account INCLUDING ALL);
CREATE TABLE minimal.record (
    scope text COLLATE "C",
    operation text COLLATE "C",
    request_key text COLLATE "C",
    request jsonb NOT NULL,
    response jsonb NOT NULL,
    created_at timestamptz NOT NULL DEFAULT now(),
    PRIMARY KEY (scope, operation, request_key)
);

-- A hand-written inbox, and the effect of a batch of messages.
CREATE SCHEMA inbox;
CREATE TABLE inbox.message (LIKE public.accepted_message INCLUDING ALL);
CREATE TABLE inbox.parcel (message_id text PRIMARY KEY, grams int);
CREATE TABLE inbox.parcel_by_hand (LIKE inbox.parcel INCLUDING ALL);
CREATE FUNCTION inbox.put(message_ids text[], messages jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO inbox.parcel
    SELECT m.message_id, (m.message ->> 'grams')::int FROM unnest(message_ids, messages) AS m (message_id, message);
END
$$;

GRANT USAGE ON SCHEMA bare, effect, one_statement, typed, by_hand, minimal, inbox TO bench;
GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA bare, effect, one_statement, typed, by_hand, minimal, inbox TO bench;
