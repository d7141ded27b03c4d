-- A call that loses the race for its key reserves again. After two lost races in a row, it has the same result as
-- after none. A trigger suppresses two insertions of each key, as if other transactions had inserted and removed it.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/effects.psql
CREATE TABLE lost (name text);
GRANT ALL ON lost TO PUBLIC;
CREATE FUNCTION lose() RETURNS trigger LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    id text := to_jsonb(NEW) ->> TG_ARGV[0];
    races int := CASE id WHEN 'never lost' THEN 0 WHEN 'lost once' THEN 1 ELSE 2 END;
BEGIN
    IF count(*) >= races FROM lost WHERE name = id THEN
        RETURN NEW;
    END IF;
    INSERT INTO lost VALUES (id);
    RETURN NULL;
END $$;
CREATE TRIGGER a_lose BEFORE INSERT ON request_result FOR EACH ROW EXECUTE FUNCTION lose('request_key');
CREATE TRIGGER a_lose BEFORE INSERT ON idempotency_record FOR EACH ROW EXECUTE FUNCTION lose('request_key');
CREATE TRIGGER a_lose BEFORE INSERT ON processed_message FOR EACH ROW EXECUTE FUNCTION lose('message_id');
CREATE TRIGGER a_lose BEFORE INSERT ON accepted_message FOR EACH ROW EXECUTE FUNCTION lose('message_id');
CREATE TRIGGER a_lose BEFORE INSERT ON accepted_position FOR EACH ROW EXECUTE FUNCTION lose('stream');

-- A debit and a credit each change the balance once.
INSERT INTO account VALUES (1, 1000);
SELECT debit_once(1, 'debit', 100);
SELECT consume_once('s', '00000000-0000-0000-0000-000000000001', 1, 5);

-- An effect runs once.
SELECT state, replayed FROM run_once('s', 'test:v1', 'effect', '{"amount": 7}', 'pay(jsonb)');
SELECT amount FROM payment;

-- Only the successful insertion counts as a reservation, so one completion lets the transaction commit.
BEGIN;
SELECT state FROM reserve_request('s', 'test:v1', 'reservation', '{}');
SELECT state FROM complete_request('{}');
COMMIT;

-- An unfinished reservation still cannot commit.
\set VERBOSITY sqlstate
BEGIN;
SELECT state FROM reserve_request('s', 'test:v1', 'unfinished', '{}');
COMMIT;

-- An attempt has one run, and one entry in its history.
SELECT state, attempt FROM begin_attempt('s', 'test:v1', 'attempt', '{}');
SELECT count(*) AS entries FROM idempotency_attempt_history;

SELECT state, replayed FROM abandon_request('s', 'test:v1', 'abandoned');
SELECT request_key, state FROM idempotency_record ORDER BY 1;

-- A batch reports each new message as accepted, in whichever round it was inserted.
SELECT accept_message('s', 'message');
SELECT message_id, verdict FROM accept_messages('s', '{never lost,lost once,lost twice,message,never lost}');
SELECT message_id FROM accepted_message ORDER BY 1;

SELECT accept_position('s', 'position', 5);
SELECT "position", verdict FROM accept_positions('s', 'positions', '{5,5,6}');
SELECT stream, "position" FROM accepted_position ORDER BY 1;

-- Each call above has lost its races.
SELECT name, count(*) AS races FROM lost GROUP BY name ORDER BY name COLLATE "C";
