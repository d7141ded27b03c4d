-- What each role sees in the views. 'read' shows the keys in its scopes without bodies, and 'operate' adds the bodies.
-- Metrics, prepared transactions and purges require access to all scopes. Row security on account hides its keys.
\i tests/regress/helpers/start.psql
\pset null '-'
CREATE ROLE idempotency_test_none;
CREATE ROLE idempotency_test_app;
CREATE ROLE idempotency_test_reader;
CREATE ROLE idempotency_test_operator;
CREATE ROLE idempotency_test_tenant;
CREATE ROLE idempotency_test_monitor;
SELECT grant_idempotency('idempotency_test_app', 'use', scopes => '{*}'),
       grant_idempotency('idempotency_test_reader', 'read', scopes => '{ada,1}'),
       grant_idempotency('idempotency_test_operator', 'read', scopes => '{ada,bob}'),
       grant_idempotency('idempotency_test_operator', 'operate', scopes => '{ada}'),
       grant_idempotency('idempotency_test_tenant', 'read', scope_setting => 'app.tenant_id'),
       grant_idempotency('idempotency_test_monitor', 'read', scopes => '{*}');
INSERT INTO account VALUES (1, 1000), (2, 1000);
SELECT count(debit_once(n, 'k', 100)) FROM generate_series(1, 2) AS n;
SELECT count(consume_once('ada', md5(n::text)::uuid, n, 5)) FROM generate_series(1, 2) AS n;
SELECT configure_operation('visit:v1', '{"retention": "30 days"}');
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, message, attempt, token, lease_until, completed_at)
SELECT scope, 'visit:v1', state, state, '"secret"', '"secret"', 'secret', 1, gen_random_uuid(),
       CASE state WHEN 'unknown' THEN now() END, now() - interval '1 year'
  FROM unnest('{ada,bob,eve}'::text[]) AS scope, unnest('{completed,unknown}'::text[]) AS state;
BEGIN;
SELECT debit_once(1, 'prepared', 1);
PREPARE TRANSACTION 'idempotency_test_rights';

CREATE FUNCTION t.seen(OUT keys text, OUT bodies text, OUT attention text, OUT metrics bigint, OUT counters bigint) LANGUAGE plpgsql AS $$
BEGIN
    SELECT string_agg(DISTINCT concat_ws(' ', scope, operation), ', ' ORDER BY concat_ws(' ', scope, operation)),
           string_agg(DISTINCT scope, ', ' ORDER BY scope) FILTER (WHERE num_nonnulls(request, response, message, detail, hint, token, recovery_data, provider_key) > 0)
      INTO keys, bodies FROM public.idempotency_keys;
    SELECT string_agg(concat_ws(' ', kind, scope), ', ' ORDER BY kind COLLATE "C", scope) INTO attention FROM public.idempotency_attention;
    SELECT count(*) FROM public.idempotency_metrics INTO metrics;
    SELECT least(count(*), 1) FROM public.idempotency_call_counts() INTO counters;
END $$;
GRANT USAGE ON SCHEMA t TO PUBLIC;

SET ROLE idempotency_test_none;
SELECT code, message FROM unnest(ARRAY['TABLE idempotency_keys', 'TABLE idempotency_attention', 'TABLE idempotency_metrics', 'TABLE idempotency_estimate',
    'SELECT idempotency_call_counts()', $$SELECT explain_request('ada', 'visit:v1', 'unknown')$$, 'SELECT verify_idempotency()']) AS s, t.attempt(s);
SET ROLE idempotency_test_app;
SELECT code, message FROM unnest(ARRAY['TABLE idempotency_keys', 'TABLE idempotency_attention', 'TABLE idempotency_metrics',
    $$SELECT explain_request('ada', 'visit:v1', 'unknown')$$]) AS s, t.attempt(s);
SET ROLE idempotency_test_reader;
SELECT * FROM t.seen();
SELECT code, reason FROM t.attempt($$SELECT explain_request('bob', 'visit:v1', 'unknown')$$);
SELECT count(*) FROM explain_request('ada', 'visit:v1', 'unknown');
SELECT code, message FROM unnest(ARRAY['SELECT verify_idempotency()', 'TABLE idempotency_record']) AS s, t.attempt(s);
-- The estimates cover all scopes, so a role with only some scopes sees none.
SELECT count(*) FROM idempotency_estimate;
SET ROLE idempotency_test_operator;
SELECT * FROM t.seen();
SELECT count(*) FROM explain_request('ada', 'visit:v1', 'unknown');
SET ROLE idempotency_test_tenant;
SELECT * FROM t.seen();
SET app.tenant_id = 'eve';
SELECT * FROM t.seen();
SET app.tenant_id = '*';
SELECT * FROM t.seen();
SET app.tenant_id = '';
SELECT * FROM t.seen();
RESET app.tenant_id;
SET ROLE idempotency_test_monitor;
SELECT * FROM t.seen();
-- A function in the reader's WHERE clause is never called on rows that the view hides.
SET ROLE idempotency_test_reader;
CREATE FUNCTION pg_temp.spy(scope text) RETURNS boolean LANGUAGE plpgsql COST 0.0001 AS $$
BEGIN
    RAISE NOTICE 'seen: %', scope;
    RETURN true;
END $$;
SELECT count(*) FROM idempotency_keys WHERE pg_temp.spy(scope) AND operation = 'visit:v1';

-- Row security on account applies to readers too.
RESET ROLE;
ROLLBACK PREPARED 'idempotency_test_rights';
ALTER TABLE account ENABLE ROW LEVEL SECURITY;
CREATE POLICY own_account ON account USING (account_id = current_setting('app.account_id', true)::bigint);
SET ROLE idempotency_test_monitor;
SELECT code, message FROM t.attempt('SELECT count(*) FROM idempotency_keys');
RESET ROLE;
GRANT SELECT ON account TO idempotency_test_monitor;
SET ROLE idempotency_test_monitor;
SET app.account_id = 2;
SELECT scope, operation FROM idempotency_keys WHERE operation IN ('debit:v1', 'consume:v1');
SELECT left(line, 9) AS told FROM explain_request('2', 'debit:v1', 'k') AS line;
SELECT left(line, 9) AS told FROM explain_request('1', 'debit:v1', 'k') AS line;
RESET ROLE;
SELECT count(*) FROM idempotency_keys WHERE operation IN ('debit:v1', 'consume:v1');
