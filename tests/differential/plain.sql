-- A debit as an application would write it without this project.
CREATE TABLE account (account_id int8 PRIMARY KEY, balance int8 NOT NULL CHECK (balance >= 0));
CREATE TABLE request_result (
    account_id int8 REFERENCES account, request_key text, request jsonb, response jsonb,
    PRIMARY KEY (account_id, request_key));

CREATE FUNCTION debit_once(id int8, key text, amount int8, OUT result jsonb) LANGUAGE plpgsql AS $$
DECLARE
    given jsonb := jsonb_build_object('amount', amount);
    stored jsonb;
BEGIN
    IF amount <= 0 THEN RAISE invalid_parameter_value; END IF;
    -- 1. Reserve the key.
    INSERT INTO request_result VALUES (id, key, given) ON CONFLICT DO NOTHING;
    -- 2. Replay or reject a retry.
    IF NOT FOUND THEN
        SELECT request, response INTO STRICT stored, result FROM request_result
         WHERE account_id = id AND request_key = key;
        IF stored <> given THEN RAISE invalid_parameter_value; END IF;
        RETURN;
    END IF;
    -- 3. Run the effect.
    UPDATE account SET balance = balance - amount WHERE account_id = id AND balance >= amount
    RETURNING jsonb_build_object('balance', balance) INTO result;
    IF NOT FOUND THEN RAISE 'insufficient balance'; END IF;
    -- 4. Store the response.
    UPDATE request_result SET response = result WHERE account_id = id AND request_key = key;
END $$;
