-- The database of the measure in hosted.rs. Schema edition has the SQL edition. Schema handwritten has functions with the same
-- names that make the same writes and compare a retry with the stored request, but check neither arguments nor contracts and
-- have no commit guard. Each role's search_path selects one of the two.
CREATE ROLE bench_edition LOGIN;
CREATE ROLE bench_handwritten LOGIN;
ALTER ROLE bench_edition SET search_path = edition;
ALTER ROLE bench_handwritten SET search_path = handwritten;
GRANT USAGE ON SCHEMA edition TO bench_edition;
SELECT edition.grant_idempotency('bench_edition', 'use', '{*}');

CREATE TABLE public.orders (id int8 GENERATED ALWAYS AS IDENTITY PRIMARY KEY, request jsonb);
GRANT ALL ON public.orders TO PUBLIC;
CREATE FUNCTION public.place_order(jsonb, OUT response jsonb) LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO public.orders (request) VALUES ($1) RETURNING jsonb_build_object('order', id) INTO response;
END $$;

-- Every table starts with rows, so that no hand-written statement is planned as a sequential scan.
SET search_path = edition;
INSERT INTO account SELECT n, 1000000000 FROM generate_series(1, 10000) AS n;
SELECT count(*) FROM generate_series(1, 1000) AS n, CAST('{"item": "lamp", "quantity": 2}' AS jsonb) AS body,
       debit_once(n, 'replay', 1), consume_once('ledger', md5(n::text)::uuid, n, 1), accept_message(n::text, 'replay', body),
       accept_position('ledger', n::text, 0), run_once(n::text, 'order:v1', 'replay', body, 'public.place_order(jsonb)');

CREATE SCHEMA handwritten AUTHORIZATION bench_handwritten;
SET search_path = handwritten;
DO $$
DECLARE
    name text;
BEGIN
    FOREACH name IN ARRAY ARRAY['account', 'request_result', 'processed_message', 'accepted_message', 'accepted_position',
                                'idempotency_record', 'idempotency_attempt_history'] LOOP
        EXECUTE format('CREATE TABLE %1$I (LIKE edition.%1$I INCLUDING ALL); INSERT INTO %1$I TABLE edition.%1$I', name);
    END LOOP;
END $$;
ALTER TABLE request_result ADD FOREIGN KEY (account_id) REFERENCES account;
ALTER TABLE processed_message ADD FOREIGN KEY (account_id) REFERENCES account;
GRANT ALL ON ALL TABLES IN SCHEMA handwritten TO bench_handwritten;

CREATE FUNCTION debit_once(int8, text, int8, OUT result jsonb) LANGUAGE plpgsql AS $$
BEGIN
    PERFORM FROM request_result WHERE (account_id, operation, request_key) = ($1, 'debit:v1', $2);
    IF NOT FOUND THEN
        UPDATE account SET balance = balance - $3 WHERE account_id = $1 RETURNING jsonb_build_object('balance', balance) INTO result;
        INSERT INTO request_result VALUES ($1, 'debit:v1', $2, jsonb_build_object('amount', $3), result) ON CONFLICT DO NOTHING;
        IF FOUND THEN
            RETURN;
        END IF;
        UPDATE account SET balance = balance + $3 WHERE account_id = $1;
    END IF;
    SELECT response INTO STRICT result FROM request_result
     WHERE (account_id, operation, request_key, request) = ($1, 'debit:v1', $2, jsonb_build_object('amount', $3));
END $$;

CREATE FUNCTION consume_once(text, uuid, int8, int8, OUT result int8) LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO processed_message VALUES ($1, $2, $3, $4) ON CONFLICT DO NOTHING;
    IF FOUND THEN
        UPDATE account SET balance = balance + $4 WHERE account_id = $3 RETURNING balance INTO result;
    ELSE
        SELECT NULL INTO STRICT result FROM processed_message WHERE (subscriber, message_id, account_id, amount) = ($1, $2, $3, $4);
    END IF;
END $$;

CREATE FUNCTION accept_message(text, text, jsonb, OUT result bool) LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO accepted_message VALUES ($1, $2, $3) ON CONFLICT DO NOTHING RETURNING true INTO result;
    IF NOT FOUND THEN
        SELECT false INTO STRICT result FROM accepted_message WHERE (subscriber, message_id, message) = ($1, $2, $3);
    END IF;
END $$;

CREATE FUNCTION accept_messages(text, text[], jsonb[]) RETURNS TABLE (id text, verdict text) LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY
        WITH new AS (INSERT INTO accepted_message SELECT $1, * FROM unnest($2, $3) ORDER BY 2 ON CONFLICT DO NOTHING RETURNING message_id)
        SELECT m.id, CASE WHEN m.id IN (TABLE new) THEN 'accepted'
                          WHEN m.body = (SELECT message FROM accepted_message WHERE (subscriber, message_id) = ($1, m.id)) THEN 'duplicate'
                          ELSE 'mismatch' END
          FROM unnest($2, $3) AS m (id, body);
END $$;

CREATE FUNCTION accept_position(text, text, int8) RETURNS bool LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO accepted_position AS p VALUES ($1, $2, $3)
        ON CONFLICT (subscriber, stream) DO UPDATE SET position = $3, accepted_at = clock_timestamp() WHERE p.position < $3;
    RETURN FOUND;
END $$;

CREATE FUNCTION reserve_request(text, text, text, jsonb, OUT r idempotency_record) LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO idempotency_record VALUES ($1, $2, $3, 'pending', $4) ON CONFLICT DO NOTHING RETURNING * INTO r;
    IF NOT FOUND THEN
        SELECT * INTO STRICT r FROM idempotency_record WHERE (scope, operation, request_key, request) = ($1, $2, $3, $4);
    END IF;
END $$;

CREATE FUNCTION complete_request(text, text, text, jsonb, OUT r idempotency_record) LANGUAGE plpgsql AS $$
BEGIN
    UPDATE idempotency_record SET state = 'completed', response = $4, http_status = 200, completed_at = clock_timestamp()
     WHERE (scope, operation, request_key, state) = ($1, $2, $3, 'pending') RETURNING * INTO STRICT r;
END $$;

CREATE FUNCTION run_sql_once(text, text, text, jsonb, text, OUT r idempotency_record) LANGUAGE plpgsql AS $$
BEGIN
    r := reserve_request($1, $2, $3, $4);
    IF r.state = 'pending' THEN
        EXECUTE $5 INTO r.response USING $4;
        r := complete_request($1, $2, $3, r.response);
    END IF;
END $$;

CREATE FUNCTION run_once(text, text, text, jsonb, regprocedure) RETURNS idempotency_record LANGUAGE plpgsql AS $$
BEGIN
    RETURN run_sql_once($1, $2, $3, $4, format('SELECT %s($1)', $5::regproc));
END $$;

CREATE FUNCTION begin_attempt(text, text, text, jsonb, OUT r idempotency_record) LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO idempotency_record (scope, operation, request_key, request, attempt, token, lease_until, provider_key)
    VALUES ($1, $2, $3, $4, 1, gen_random_uuid(), clock_timestamp() + '1 minute', gen_random_uuid()) ON CONFLICT DO NOTHING RETURNING * INTO r;
    IF FOUND THEN
        INSERT INTO idempotency_attempt_history (scope, operation, request_key, event, attempt, token, role, login_role, application_name)
        VALUES ($1, $2, $3, 'begun', 1, r.token, current_user, session_user, current_setting('application_name'));
    ELSE
        SELECT * INTO STRICT r FROM idempotency_record WHERE (scope, operation, request_key, request) = ($1, $2, $3, $4);
    END IF;
END $$;

CREATE FUNCTION complete_attempt(text, text, text, uuid, jsonb, OUT r idempotency_record) LANGUAGE plpgsql AS $$
BEGIN
    UPDATE idempotency_record SET state = 'completed', response = $5, http_status = 200, completed_at = clock_timestamp(), lease_until = NULL
     WHERE (scope, operation, request_key, token, state) = ($1, $2, $3, $4, 'pending') RETURNING * INTO STRICT r;
    INSERT INTO idempotency_attempt_history (scope, operation, request_key, event, attempt, token, role, login_role, application_name)
    VALUES ($1, $2, $3, 'completed', r.attempt, $4, current_user, session_user, current_setting('application_name'));
END $$;
