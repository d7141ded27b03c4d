-- The view definitions for Citus show every role the same rows as those for a single server.
\i tests/regress/helpers/start.psql
CREATE ROLE idempotency_test_reader;
CREATE ROLE idempotency_test_mixed;
CREATE ROLE idempotency_test_tenant;
SELECT grant_idempotency('idempotency_test_reader', 'read', scopes => '{*}'),
       grant_idempotency('idempotency_test_mixed', 'use', scopes => '{*}'),
       grant_idempotency('idempotency_test_mixed', 'read', scopes => '{a}'),
       grant_idempotency('idempotency_test_mixed', 'support', scopes => '{b,1}'),
       grant_idempotency('idempotency_test_mixed', 'operate', scopes => '{c}'),
       grant_idempotency('idempotency_test_tenant', 'support', scope_setting => 'app.tenant') \gset
SET app.tenant = 'd''%s"\';
SELECT define_operation('visit:v1', retention => '30 days'), define_operation('debit:v1', retention => '1 day') \gset
INSERT INTO account VALUES (1, 1000), (2, 1000);
SELECT count(debit_once(n, k, 1)), count(consume_once(k, md5(n::text)::uuid, n, 5)), count(accept_message(k, n::text, '1'))
  FROM generate_series(1, 2) AS n, unnest('{a,b}'::text[]) AS k;
SELECT forget_request('1', 'debit:v1', 'a'), (abandon_request('1', 'debit:v1', 'never')).state;
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, message, detail, hint, attempt, token,
                                recovery_point, recovery_data, provider_key, lease_until, completed_at)
SELECT scope, 'visit:v1', state, state, '1', '2', 'm', 'd', 'h', 1, gen_random_uuid(), 'p', '3', 'k',
       CASE WHEN state <> 'completed' THEN now() END, now() - interval '40 days'
  FROM unnest(ARRAY['a', 'b', 'c', current_setting('app.tenant')]) AS scope, unnest('{completed,pending,unknown}'::text[]) AS state;

CREATE FUNCTION t.seen() RETURNS TABLE (role text, view text, content text) LANGUAGE plpgsql AS $$
BEGIN
    FOREACH role IN ARRAY '{none,idempotency_test_reader,idempotency_test_mixed,idempotency_test_tenant}'::text[] LOOP
        PERFORM set_config('role', role, true);
        RETURN QUERY SELECT role, 'keys', k::text FROM idempotency_keys AS k
           UNION ALL SELECT role, 'operations', o::text FROM idempotency_operations AS o
           UNION ALL SELECT role, 'attention', (to_jsonb(a) - 'since')::text FROM idempotency_attention AS a
           UNION ALL SELECT role, 'metrics', (operation, retention_seconds, stale_attempts, unknown_attempts, records, expired_records,
                                              round(expired_age_seconds / 86400), size_bytes)::text FROM idempotency_metrics;
    END LOOP;
    RESET ROLE;
END $$;
CREATE TABLE t.single_server AS SELECT * FROM t.seen();
SELECT idempotency_distribute_views(), idempotency_distribute_views();
-- Only the internal view still reads a table directly.
SELECT viewname FROM pg_views WHERE definition ~ '\m(operation_contract|idempotency_record|idempotency_unfinished_attempt) [a-z]';
SELECT role, view, count(*), count(*) FILTER (WHERE a IS NULL OR b IS NULL) AS different
  FROM t.single_server AS a FULL JOIN t.seen() AS b USING (role, view, content) GROUP BY 1, 2 ORDER BY 1, 2;

-- A direct call applies the grants too, and rejects wrong column types.
SET ROLE idempotency_test_mixed;
SELECT DISTINCT scope FROM idempotency_read_distributed('idempotency_unfinished_attempt')
    AS (scope text, b text, c text, d text, e int, f text, g bool, h timestamptz, i text, j timestamptz, k text, l timestamptz, m uuid,
        n timestamptz, o timestamptz, p bool, q interval) ORDER BY 1;
SELECT count(*) FROM unnest('{idempotency_estimate,idempotency_record}'::text[]) AS s, idempotency_read_distributed(s) AS (a text);
\set VERBOSITY sqlstate
SELECT * FROM idempotency_read_distributed('idempotency_keys') AS (a int);
SELECT idempotency_read_distributed('idempotency_keys');
SELECT * FROM idempotency_read_distributed(NULL) AS (a int);
RESET ROLE;

-- Row security on account hides the keys of all accounts.
ALTER TABLE account ENABLE ROW LEVEL SECURITY;
SET ROLE idempotency_test_reader;
SELECT DISTINCT operation FROM idempotency_keys ORDER BY 1;
