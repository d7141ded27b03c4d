-- Every function requires a subscriber of 1 to 255 bytes that is not blank. Version 0.1.0 allowed a blank one in
-- consume_once(), so such records can still be found, redelivered and erased.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/alone.psql
\pset null '(null)'
INSERT INTO account VALUES (1, 100);
SELECT lpad('1', 32, '0')::uuid AS known, lpad('2', 32, '0')::uuid AS new \gset

INSERT INTO processed_message (subscriber, message_id, account_id, amount) VALUES (E' \t', :'known', 1, 5);
SELECT n, a.result, a.code, a.message FROM (VALUES
    (1, 'SELECT consume_once(%L, %L, 1, 5)'),
    (2, 'SELECT accept_message(%L, %L)'),
    (3, 'SELECT verdict FROM accept_messages(%L, ARRAY[%L])'),
    (4, 'SELECT accept_position(%L, %L, 1)'),
    (5, 'SELECT verdict FROM accept_positions(%L, %L, ARRAY[1])')) AS v (n, statement), t.attempt(format(statement, E' \t', :'new')) AS a ORDER BY n;
-- Only ASCII white space counts as blank, so Unicode spaces are valid subscribers.
SELECT consume_once(U&'\00a0', :'new', 1, 5), alone.accept_message(U&'\00a0', 'm'), alone.accept_position(U&'\00a0', 'm', 1);

SELECT consume_once(E' \t', :'known', 1, 5) AS redelivery;
SELECT a.code, a.reason FROM t.attempt(format('SELECT consume_once(%L, %L, 1, 6)', E' \t', :'known')) AS a;
SELECT state FROM find_request(E' \t', 'consume:v1', :'known');
SELECT state FROM abandon_request(E' \t', 'consume:v1', :'known');
SELECT a.code, a.message FROM t.attempt($$SELECT find_request(' ', 'accept:v1', 'm')$$) AS a;
SELECT forget_scope(E' \t');
SELECT balance, (SELECT count(*) FROM processed_message WHERE subscriber = E' \t') AS kept FROM account;
