-- No field of an error shows a value of a stored request or response. A mismatch does name the stored members.
\i tests/regress/helpers/start.psql
\set stored '{"stored_member": "hidden request"}'
\set token 00000000-0000-0000-0000-000000000001
SELECT state FROM run_sql_once('s', 'op:v1', 'done', :'stored', $$SELECT 'hidden response'::text$$);
SELECT state FROM reserve_request('s', 'op:v1', 'refused', :'stored'),
    LATERAL (SELECT FROM refuse_request('s', 'op:v1', 'refused', to_jsonb('hidden ' || state))) AS refusal;
SELECT accept_message('s', 'm', :'stored');
SELECT state FROM begin_attempt('s', 'op:v1', 'running', :'stored', token => :'token');
SELECT state FROM begin_attempt('s', 'op:v1', 'ended', :'stored', token => :'token');
SELECT state FROM complete_attempt('s', 'op:v1', 'ended', :'token', '"hidden response"');
SELECT call.name, a.code, a.reason,
       concat(a.message, a.detail, a.hint, a.context) ~ 'hidden' AS shows_value,
       a.detail ~ '/stored_member' AS names_member
  FROM (VALUES
    ('run_sql_once', $$SELECT run_sql_once('s', 'op:v1', 'done', '{}', 'SELECT 1')$$),
    ('reserve_request', $$SELECT reserve_request('s', 'op:v1', 'refused', '{}')$$),
    ('complete_request', $$SELECT complete_request('s', 'op:v1', 'refused', '1')$$),
    ('accept_message', $$SELECT accept_message('s', 'm', '{}')$$),
    ('begin_attempt', $$SELECT begin_attempt('s', 'op:v1', 'running', '{}')$$),
    ('a stale token', $$SELECT complete_attempt('s', 'op:v1', 'running', gen_random_uuid(), '1')$$),
    ('another response', format($$SELECT complete_attempt('s', 'op:v1', 'ended', %L, '1')$$, :'token'))
  ) AS call (name, statement), t.attempt(call.statement) AS a;
