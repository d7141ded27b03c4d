-- The contract of accept:v1 at the first delivery determines how a message is stored and compared.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/alone.psql
\pset null '(null)'
SELECT accept_message('s', 'plain', '{"n": 1, "tag": 1}');

SELECT configure_operation('accept:v1', '{"ignored_paths": ["/tag"]}');
SELECT alone.accept_message('s', 'ignored', '{"n": 1, "tag": 1}'), alone.accept_message('s', 'ignored', '{"n": 1, "tag": 2}'), alone.accept_message('s', 'ignored', '{"n": 1}');
SELECT verdict FROM accept_messages('s', '{ignored,ignored,ignored,batch,batch,plain}',
    ARRAY['{"n": 1, "tag": 3}', '{"n": 2}', NULL, '{"n": 1, "tag": 1}', '{"tag": 2, "n": 1}', '{"n": 1, "tag": 2}']::jsonb[]);
SELECT configure_operation('accept:v1', '{"keep_request": "digest"}');
SELECT alone.accept_message('s', 'digest', '{"n": 1, "tag": 1}'), alone.accept_message('s', 'digest', '{"n": 1, "tag": 2}');
SELECT verdict FROM accept_messages('s', '{digest,digest,digest,batch digest,batch digest}',
    ARRAY['{"n": 1, "tag": 3}', '{"n": 2}', NULL, '{"n": 1, "tag": 1}', '{"tag": 2, "n": 1}']::jsonb[]);
SELECT alone.accept_message('s', 'none'), alone.accept_message('s', 'none');
SELECT configure_operation('accept:v1', '{"keep_request": "redacted", "redacted_request_paths": ["/card"]}');
SELECT alone.accept_message('s', 'redacted', '{"n": 1, "card": 1}'), alone.accept_message('s', 'redacted', '{"n": 1, "card": 1}');
SELECT a.code, a.reason FROM t.attempt($$SELECT accept_message('s', 'redacted', '{"n": 1, "card": 2}')$$) AS a;
SELECT configure_operation('accept:v1', '{"keep_request": "nothing", "redacted_request_paths": null}');
SELECT alone.accept_message('s', 'nothing', '{"n": 1}'), alone.accept_message('s', 'nothing', '{"n": 2}');
SELECT configure_operation('accept:v1', '{"max_request_bytes": 100}');
SELECT a.code, a.message FROM t.attempt($$SELECT accept_message('s', 'large', to_jsonb(repeat('x', 100)))$$) AS a;
SELECT message_id, verdict FROM accept_messages('s', '{small,large}', ARRAY['1', to_jsonb(repeat('x', 100))]);
-- After the contract is dropped, each record is still compared under its own rules. Equal messages with different IDs
-- have different digests.
SELECT drop_operation('accept:v1');
SELECT verdict FROM accept_messages('s', '{plain,ignored,digest,redacted,nothing}',
    ARRAY['{"n": 1, "tag": 1}', '{"n": 1, "tag": 9}', '{"n": 1, "tag": 9}', '{"n": 1, "card": 1, "tag": 9}', '{"n": 9}']::jsonb[]);
SELECT message_id, message, comparison - 'digest' AS comparison, comparison ? 'digest' AS digested FROM accepted_message ORDER BY message_id;
SELECT count(DISTINCT comparison -> 'digest') FROM accepted_message WHERE message_id LIKE '%digest';
-- A record with an unknown comparison version raises 0A000.
INSERT INTO accepted_message (subscriber, message_id, message, comparison) VALUES ('s', 'later', '1', '{"version": 99}');
SELECT a.code FROM t.attempt($$SELECT accept_message('s', 'later', '1')$$) AS a;
SELECT a.code FROM t.attempt($$SELECT accept_messages('s', '{later}', '{1}')$$) AS a;
