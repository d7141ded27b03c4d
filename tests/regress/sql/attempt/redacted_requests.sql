-- A new worker receives the first request if it was stored whole, and otherwise its own, whatever the contract is now.
\i tests/regress/helpers/start.psql
\i tests/regress/helpers/attempts.psql
\set redact 'SELECT configure_operation(''sync:v1'', ''{"keep_request": "redacted", "redacted_request_paths": ["/card"], "ignored_paths": ["/try"]}'')'
:redact;
SELECT request FROM begin_attempt('s', 'sync:v1', 'redacted', '{"card": "4242", "try": 1}', token => :a);
SELECT state FROM retry_attempt('s', 'sync:v1', 'redacted', :a);
SELECT configure_operation('sync:v1', '{"keep_request": null, "redacted_request_paths": null}');
SELECT request FROM begin_attempt('s', 'sync:v1', 'redacted', '{"card": "4242", "try": 2}', token => :b);
SELECT request FROM begin_attempt('s', 'sync:v1', 'redacted', '{"card": "4242", "try": 3}', token => :b);
SELECT request FROM begin_attempt('s', 'sync:v1', 'whole', '{"card": "4242", "try": 1}', :now);
:redact;
SELECT request FROM begin_attempt('s', 'sync:v1', 'whole', '{"card": "4242", "try": 2}', token => :b);
-- find_attempt() shows the stored request.
SELECT key, request FROM unnest('{whole,redacted}'::text[]) AS key, find_attempt('s', 'sync:v1', key);
