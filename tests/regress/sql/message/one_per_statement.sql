-- Once a statement has accepted a message or position, its next call fails. For the recheck of a row, see
-- tests/recipes/suite/test_statements.py.
\i tests/regress/helpers/start.psql
CREATE TABLE inbox (id text);
CREATE FUNCTION is_new(id text) RETURNS bool LANGUAGE sql RETURN accept_message('s', id);
CREATE FUNCTION is_new_stable(id text) RETURNS bool LANGUAGE plpgsql STABLE
AS $$ BEGIN RETURN accept_message('s', id); END $$;
SELECT accept_message('s', 'known');

-- These statements fail and record nothing, also after an error was caught earlier in the transaction.
SELECT a.code, statement FROM unnest(ARRAY[
    $$SELECT count(accept_message('s', id)) FROM unnest('{a,b}'::text[]) AS id$$,
    $$SELECT count(accept_message('s', id)) FROM unnest('{a,known}'::text[]) AS id$$,
    $$SELECT count(accept_message('s', 'a')) FROM generate_series(1, 2)$$,
    $$SELECT count(accept_position('s', 'log', n)) FROM generate_series(1, 2) AS n$$,
    $$SELECT accept_message('s', 'a') AND accept_message('t', 'a')$$,
    $$SELECT accept_message('s', 'a') AND accept_position('s', 'log', 1)$$,
    $$SELECT accept_position('s', 'log', 1) AND accept_message('s', 'a')$$,
    $$SELECT count((SELECT accept_message('s', id))) FROM unnest('{a,b}'::text[]) AS id$$,
    $$SELECT count(*) FROM unnest('{a,b}'::text[]) AS id, accept_message('s', id)$$,
    $$SELECT count(is_new(id)) FROM unnest('{a,b}'::text[]) AS id$$,
    $$SELECT count(is_new_stable(id)) FROM unnest('{a,b}'::text[]) AS id$$
]) AS statement, t.attempt(statement) AS a;
SELECT message_id, find_position('s', 'log') FROM accepted_message;
\set VERBOSITY default
\set SHOW_CONTEXT never
SELECT accept_position('s', 'log', 1), accept_position('s', 'log', 2);
\set VERBOSITY terse

-- A statement may find any number of duplicates before it accepts a message.
SELECT id, accept_message('s', id) FROM unnest('{known,known,new}'::text[]) AS id;

-- Later statements of the transaction may call again, whatever the ID was and whether or not its record remains.
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT accept_message('NULL', E'{a,"\\ }');
SELECT accept_position('s', 'NULL', 1);
SAVEPOINT before;
SELECT accept_message('s', 'undone');
ROLLBACK TO before;
SELECT accept_message('s', 'undone');
DELETE FROM accepted_message WHERE message_id = 'undone';
SELECT accept_message('s', 'undone');
SELECT accept_message('s', 'undone'), accept_position('s', 'NULL', 1);
COMMIT;

-- Each statement of a loop, a volatile function or a trigger counts separately.
DO $$ BEGIN
    FOR n IN 1..4 LOOP
        CONTINUE WHEN NOT accept_message('loop', (n / 2)::text);
        CONTINUE WHEN NOT accept_position('loop', 'log', n);
        RAISE NOTICE 'accepted %', n;
    END LOOP;
END $$;
CREATE FUNCTION handle(id text) RETURNS void BEGIN ATOMIC
    INSERT INTO inbox SELECT id WHERE accept_message('handler', id);
END;
CREATE FUNCTION if_new() RETURNS trigger LANGUAGE plpgsql
AS $$ BEGIN RETURN CASE WHEN accept_message('trigger', NEW.id) THEN NEW END; END $$;
CREATE TRIGGER if_new BEFORE INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION if_new();
SELECT count(*) FROM unnest('{a,b,a}'::text[]) AS id, handle(id);
INSERT INTO inbox VALUES ('b'), ('c'), ('d'), ('c');
SELECT string_agg(id, '' ORDER BY id) FROM inbox;
