-- Records cannot be imported for a blank subscriber, or moved to one. Those of version 0.1.0 can be explained and moved.
\i tests/regress/helpers/start.psql
\pset null '(null)'
INSERT INTO account VALUES (1, 100);
SELECT lpad('1', 32, '0')::uuid AS known \gset
INSERT INTO processed_message (subscriber, message_id, account_id, amount) VALUES (E' \t', :'known', 1, 5);

SELECT a.code, a.message FROM t.attempt($$SELECT import_messages(E' \t', 'SELECT 1, now()')$$) AS a;
-- Only ASCII white space counts as blank.
SELECT import_messages(U&'\3000', $$SELECT 'm', now()$$);
SELECT count(*) > 0 AS explained FROM explain_request(E' \t', 'consume:v1', :'known');
SELECT rename_subscriber(E' \t', 'named'), consume_once('named', :'known', 1, 5) AS redelivery;
SELECT a.code FROM t.attempt($$SELECT rename_subscriber('named', ' ')$$) AS a;
