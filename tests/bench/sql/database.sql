-- A database of the benchmark: the extension, and each way of doing without it on tables of its own,
-- so that no contender lives among another's dead rows.
CREATE EXTENSION idempotency SCHEMA public;
SELECT grant_idempotency(role, 'use', scopes => '{*}') FROM unnest('{bench,bench_spi,bench_uncounted}'::regrole[]) AS role;
GRANT SELECT ON request_result TO bench;

-- The mere effect.
CREATE SCHEMA bare;
CREATE TABLE bare.account (LIKE public.account INCLUDING ALL);

-- The same as what run_once() calls, in PL/pgSQL, since that keeps its plan; run_sql_once() is given
-- the UPDATE itself.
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

-- The same contract by hand: for a routine in the server, for one statement that makes both writes, and for an application.
DO $$
DECLARE
    place text;
BEGIN
    FOREACH place IN ARRAY '{by_hand,one_statement,by_app}'::text[] LOOP
        EXECUTE format($ddl$
            CREATE SCHEMA %1$I;
            CREATE TABLE %1$I.account (LIKE public.account INCLUDING ALL);
            CREATE TABLE %1$I.request_result (
                LIKE public.request_result INCLUDING ALL,
                FOREIGN KEY (account_id) REFERENCES %1$I.account
            );
        $ddl$, place);
    END LOOP;
END
$$;

-- The fastest known PL/pgSQL debit with the whole contract. It looks up the key first, so that a replay writes nothing
-- and a first call writes its record once. The primary key arbitrates: the loser of a race undoes its debit and replays.
CREATE FUNCTION by_hand.debit_once(p_account_id bigint, p_request_key text, p_amount bigint)
RETURNS jsonb LANGUAGE plpgsql AS $$
DECLARE
    v_request jsonb := jsonb_build_object('amount', p_amount);
    v_stored jsonb;
    v_response jsonb;
BEGIN
    IF p_account_id IS NULL OR coalesce(p_request_key, '') = '' OR p_amount IS NULL OR p_amount <= 0 THEN
        RAISE EXCEPTION 'key and positive amount required' USING ERRCODE = '22023';
    END IF;

    -- A second round follows only a failed debit or a lost race.
    FOR round IN 1..4 LOOP
        SELECT request, response INTO v_stored, v_response FROM by_hand.request_result
         WHERE account_id = p_account_id AND operation = 'debit:v1' AND request_key = p_request_key;
        IF FOUND THEN
            IF v_stored <> v_request THEN
                RAISE EXCEPTION 'idempotency key reused with different request' USING ERRCODE = '22023';
            END IF;
            RETURN v_response;
        END IF;

        UPDATE by_hand.account SET balance = balance - p_amount
         WHERE account_id = p_account_id AND balance >= p_amount
        RETURNING jsonb_build_object('balance', balance) INTO v_response;
        IF FOUND THEN
            INSERT INTO by_hand.request_result (account_id, operation, request_key, request, response)
                VALUES (p_account_id, 'debit:v1', p_request_key, v_request, v_response)
                ON CONFLICT (account_id, operation, request_key) DO NOTHING;
            IF FOUND THEN
                RETURN v_response;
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

-- What run_once() does, by hand: a general routine in the server, on a table that is equal to
-- idempotency_record, and less than that: the effect and a row that is inserted beside it, finished, with
-- no look at what is there. Each has the effect of run_once(), on accounts of its own. They name it, which
-- a routine that is given its effect cannot: that would plan it anew at each call.
DO $$
DECLARE
    place text;
BEGIN
    FOREACH place IN ARRAY '{general,plain_insert}'::text[] LOOP
        EXECUTE format($ddl$
            CREATE SCHEMA %1$I;
            CREATE TABLE %1$I.account (LIKE public.account INCLUDING ALL);
            CREATE TABLE %1$I.record (LIKE public.idempotency_record INCLUDING ALL);
            CREATE FUNCTION %1$I.take(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS $take$
            DECLARE
                left_over bigint;
            BEGIN
                UPDATE %1$I.account SET balance = balance - (request ->> 'amount')::bigint
                 WHERE account_id = (request ->> 'account_id')::bigint
                RETURNING balance INTO left_over;
                RETURN jsonb_build_object('balance', left_over);
            END
            $take$;
        $ddl$, place);
    END LOOP;
END
$$;

CREATE FUNCTION general.run_once(p_scope text, p_operation text, p_request_key text, p_request jsonb,
    OUT replayed boolean, OUT response jsonb)
LANGUAGE plpgsql AS $$
DECLARE
    v_stored general.record;
BEGIN
    IF p_scope IS NULL OR p_operation IS NULL OR coalesce(p_request_key, '') = '' OR p_request IS NULL THEN
        RAISE EXCEPTION 'scope, operation, key and request required' USING ERRCODE = '22023';
    END IF;
    replayed := false;

    INSERT INTO general.record (scope, operation, request_key, state, request)
        VALUES (p_scope, p_operation, p_request_key, 'pending', p_request)
        ON CONFLICT (scope, operation, request_key) DO NOTHING;
    IF NOT FOUND THEN
        SELECT * INTO STRICT v_stored FROM general.record
         WHERE scope = p_scope AND operation = p_operation AND request_key = p_request_key;
        IF v_stored.request <> p_request THEN
            RAISE EXCEPTION 'idempotency key reused with different request' USING ERRCODE = '22023';
        END IF;
        replayed := true;
        response := v_stored.response;
        RETURN;
    END IF;

    response := general.take(p_request);

    UPDATE general.record
       SET state = 'completed', response = run_once.response, http_status = 200, completed_at = clock_timestamp()
     WHERE scope = p_scope AND operation = p_operation AND request_key = p_request_key;
END
$$;

CREATE FUNCTION plain_insert.run(p_scope text, p_operation text, p_request_key text, p_request jsonb,
    OUT response jsonb)
LANGUAGE plpgsql AS $$
BEGIN
    response := plain_insert.take(p_request);
    INSERT INTO plain_insert.record
           (scope, operation, request_key, state, request, response, http_status, completed_at)
        VALUES (p_scope, p_operation, p_request_key, 'completed', p_request, run.response, 200, clock_timestamp());
END
$$;

-- A consumer's inbox by hand, and what messages become: by an effect for a whole set or for each message, and
-- by hand.
CREATE SCHEMA inbox;
CREATE TABLE inbox.message (LIKE public.accepted_message INCLUDING ALL);
CREATE TABLE inbox.parcel (message_id text PRIMARY KEY, grams int);
CREATE TABLE inbox.parcel_by_hand (LIKE inbox.parcel INCLUDING ALL);
CREATE TABLE inbox.parcel_of_each (order_id bigint, grams int);
CREATE FUNCTION inbox.put(message_ids text[], messages jsonb[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO inbox.parcel
    SELECT m.message_id, (m.message ->> 'grams')::int FROM unnest(message_ids, messages) AS m (message_id, message);
END
$$;
CREATE FUNCTION inbox.put(message jsonb) RETURNS jsonb LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO inbox.parcel_of_each VALUES ((message ->> 'order')::bigint, (message ->> 'grams')::int);
    RETURN NULL;
END
$$;

GRANT USAGE ON SCHEMA bare, effect, by_hand, one_statement, by_app, general, plain_insert, inbox TO bench, bench_spi, bench_uncounted;
GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA bare, effect, by_hand, one_statement, by_app, general, plain_insert, inbox
    TO bench, bench_spi, bench_uncounted;
