-- On Citus, the views get their rows from the queries of idempotency_distributed_queries(), which repeat the views'
-- scope filters and column masks. Those queries run on a single server too, and must show each role the same rows.
\i tests/regress/helpers/start.psql

-- The sources, each with the condition for the rows that the current user may see. A view that checks grants needs none.
CREATE TABLE t.source (name text, condition text);
INSERT INTO t.source VALUES
    ('idempotency_keys', 'true'),
    ('idempotency_attempt_events', 'true'),
    ('idempotency_estimate', 'true'),
    ('idempotency_unfinished_attempt', $$idempotency_has_access('read', scope)$$),
    ('idempotency_prepared_transaction', $$idempotency_has_access('read')$$),
    ('operation_contract', 'true');

-- That list is complete. This tries each relation's name, and each string constant of the function, as a source.
SELECT name AS missing_on_one_side
  FROM (SELECT name
          FROM (SELECT relname::text FROM pg_class WHERE relnamespace = 'public'::regnamespace
                UNION
                SELECT (regexp_matches(pg_get_functiondef('idempotency_distributed_queries'::regproc), $$'(\w+)'$$, 'g'))[1]
               ) AS candidate (name)
         WHERE EXISTS (SELECT FROM idempotency_distributed_queries(name, NULL, NULL, NULL, true))) AS supported
  FULL JOIN t.source USING (name)
 WHERE supported.name IS NULL OR source.name IS NULL;

-- At each access level, a role has all scopes, two scopes, the scope in a setting, or no scope because its setting is
-- not set. One more role has different levels for different scopes. The owner is the role 'none'.
SET app.tenant = 'd''%s"\';
CREATE TABLE t.access (role text, level text, scopes text[], setting text);
INSERT INTO t.access
SELECT level || '_' || extent, level, scopes, setting
  FROM unnest('{use,read,support,operate}'::text[]) AS level,
       (VALUES ('all', '{*}'::text[], NULL), ('some', '{a,1}', NULL), ('setting', NULL, 'app.tenant'), ('nothing', NULL, 'app.unset'))
       AS e (extent, scopes, setting);
INSERT INTO t.access VALUES ('mixed', 'use', '{*}'), ('mixed', 'read', '{a}'), ('mixed', 'support', '{b,1}'), ('mixed', 'operate', '{c}');
-- Access use alone gives no privilege on the views, so those roles may also read a scope that has no records.
INSERT INTO t.access SELECT role, 'read', '{unused}' FROM t.access WHERE role LIKE 'use%';
\set ECHO none
SELECT DISTINCT format('CREATE ROLE idempotency_test_%s', role) FROM t.access \gexec
\set ECHO all
SELECT count(grant_idempotency(('idempotency_test_' || role)::regrole, level, scopes, setting)) AS grants FROM t.access;
-- Every role may read every source, so that the filters decide what it sees, and not the privileges.
GRANT SELECT ON idempotency_attempt_events, idempotency_recoverable_attempt, idempotency_unfinished_attempt,
                idempotency_prepared_transaction, operation_contract TO PUBLIC;

-- Each of five scopes gets records in every state, in every table that can store the scope. Some have expired.
SELECT configure_operation('visit:v1', '{"retention": "30 days", "tombstone_retention": "5 days"}'),
       configure_operation('debit:v1', '{"retention": "1 day"}'), configure_operation('consume:v1', '{"retention": "2 days"}'),
       configure_operation('accept:v1', '{"retention": "300000 years"}') \gset
CREATE TABLE t.seed AS
SELECT scope, now() - interval '40 days' AS at FROM unnest(ARRAY['a', 'b', 'c', '1', current_setting('app.tenant')]) AS scope;
INSERT INTO account VALUES (1, 1000), (2, 1000);
INSERT INTO request_result
SELECT account_id, 'debit:v1', state, request::jsonb, response::jsonb, now() - interval '40 days'
  FROM account, (VALUES ('completed', '1', '2'), ('pending', '1', 'null'), ('abandoned', 'null', 'null'), ('gone', 'null', '"gone"'))
       AS s (state, request, response);
INSERT INTO processed_message SELECT scope, gen_random_uuid(), 2, amount, '3', at FROM t.seed, unnest('{5,0}'::int[]) AS amount;
INSERT INTO accepted_message
SELECT scope, state, message::jsonb, comparison::jsonb, at
  FROM t.seed, (VALUES ('completed', '4', NULL), ('abandoned', NULL, 'null'), ('gone', 'null', 'null')) AS s (state, message, comparison);
INSERT INTO idempotency_record (scope, operation, request_key, state, request, response, http_status, sqlstate, message, detail, hint,
                                attempt, token, recovery_point, recovery_data, provider_key, lease_until, completed_at)
SELECT scope, 'visit:v1', key, state, '1', '2', 201, 'P0001', 'message', 'detail', 'hint', 1, gen_random_uuid(), 'point', '3', 'provider',
       CASE WHEN key = 'released' THEN '-infinity' WHEN state IN ('pending', 'unknown') THEN at END, at
  FROM t.seed, unnest('{completed,refused,abandoned,gone,pending,unknown,released}'::text[]) AS key,
       replace(key, 'released', 'pending') AS state;
INSERT INTO idempotency_attempt_history (scope, operation, request_key, happened_at, event, attempt, token, note, role, login_role,
                                         application_name)
SELECT scope, operation, request_key, completed_at, 'begun', attempt, token, 'note', 'role', 'login', 'application'
  FROM idempotency_record WHERE lease_until IS NOT NULL;
BEGIN;
INSERT INTO accepted_message VALUES ('a', 'prepared');
PREPARE TRANSACTION 'idempotency_test_prepared';

-- Every column has a value in some row, so that a missing mask would show. Contracts have no masks.
CREATE FUNCTION t.rows(query text) RETURNS SETOF jsonb LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY EXECUTE format('SELECT to_jsonb(r) FROM (%s) AS r', query);
END $$;
SELECT name, attname AS always_null
  FROM t.source JOIN pg_attribute ON attrelid = name::regclass AND attnum > 0
 WHERE name <> 'operation_contract' AND NOT EXISTS (SELECT FROM t.rows('TABLE ' || name) AS r WHERE r ->> attname IS NOT NULL);

-- Returns the rows of a query as each role sees them. A value that depends on the time of the query is rounded to days.
-- The records' ages are whole days, so no value is near a limit of the rounding.
CREATE FUNCTION t.seen(query text) RETURNS TABLE (role text, content jsonb) LANGUAGE plpgsql AS $$
DECLARE
    seeded_at CONSTANT timestamptz := (SELECT min(at) FROM t.seed);
BEGIN
    FOR role IN SELECT 'none' UNION SELECT 'idempotency_test_' || a.role FROM t.access AS a LOOP
        PERFORM set_config('role', role, true);
        FOR content IN EXECUTE format('SELECT to_jsonb(r) FROM (%s) AS r', query) LOOP
            SELECT jsonb_object_agg(key, CASE
                       WHEN key = 'expired_since' OR key = 'since' AND content ->> 'kind' = 'purge'
                       THEN round(extract(epoch FROM value::timestamptz - seeded_at) / 86400)::text
                       WHEN key LIKE '%age_seconds' THEN round(value::float8 / 86400)::text
                       ELSE value END)
              INTO content FROM jsonb_each_text(content - 'scraped_at');
            RETURN NEXT;
        END LOOP;
    END LOOP;
    RESET ROLE;
END $$;
CREATE TABLE t.single_server (relation text, role text, content jsonb);
CREATE TABLE t.distributed (LIKE t.single_server);
CREATE VIEW t.difference AS
SELECT 'missing' AS problem, * FROM (TABLE t.single_server EXCEPT ALL TABLE t.distributed) AS d
UNION ALL
SELECT 'excess', * FROM (TABLE t.distributed EXCEPT ALL TABLE t.single_server) AS d;

-- A role can call idempotency_read_distributed() itself, so each source must return only the rows that the role may see.
INSERT INTO t.single_server SELECT name, s.* FROM t.source, t.seen(format('SELECT * FROM %s WHERE %s', name, condition)) AS s;
INSERT INTO t.distributed
SELECT name, s.*
  FROM t.source,
       LATERAL (SELECT string_agg(format('%I %s', attname, atttypid::regtype), ', ' ORDER BY attnum)
                  FROM pg_attribute WHERE attrelid = name::regclass AND attnum > 0) AS a (columns),
       t.seen(format('SELECT * FROM idempotency_read_distributed(%L) AS (%s)', name, columns)) AS s;
TABLE t.difference;

-- The numbers of rows that were compared, and of the keys among them that show their request or token.
SELECT replace(role, 'idempotency_test_', '') AS role,
       count(*) FILTER (WHERE relation = 'idempotency_keys') AS keys,
       count(content ->> 'request') AS requests,
       count(content ->> 'token') FILTER (WHERE relation = 'idempotency_keys') AS tokens,
       count(*) FILTER (WHERE relation = 'idempotency_attempt_events') AS events,
       count(*) FILTER (WHERE relation = 'idempotency_estimate') AS estimates,
       count(*) FILTER (WHERE relation = 'idempotency_unfinished_attempt') AS unfinished,
       count(*) FILTER (WHERE relation = 'idempotency_prepared_transaction') AS prepared,
       count(*) FILTER (WHERE relation = 'operation_contract') AS contracts
  FROM t.distributed GROUP BY 1 ORDER BY 1;

-- The views keep their rows when they are redefined to read these sources, also if that is done twice.
BEGIN;
SELECT idempotency_distribute_views() \gset
SELECT array_agg(viewname ORDER BY viewname) AS redefined FROM pg_views WHERE schemaname = 'public' AND definition ~ 'read_distributed' \gset
ROLLBACK;
TRUNCATE t.single_server, t.distributed;
INSERT INTO t.single_server SELECT name, s.* FROM unnest(:'redefined'::text[]) AS name, t.seen('TABLE ' || name) AS s;
SELECT idempotency_distribute_views(), idempotency_distribute_views() \gset
INSERT INTO t.distributed SELECT name, s.* FROM unnest(:'redefined'::text[]) AS name, t.seen('TABLE ' || name) AS s;
TABLE t.difference;
SELECT relation, count(DISTINCT role) AS roles, count(*) AS rows FROM t.distributed GROUP BY 1 ORDER BY 1;
ROLLBACK PREPARED 'idempotency_test_prepared';

-- Only the internal view still reads a table directly.
SELECT viewname FROM pg_views WHERE definition ~ '\m(operation_contract|idempotency_record|idempotency_unfinished_attempt) [a-z]';

-- A direct call returns nothing for a table that is not a source, and rejects wrong column types.
SET ROLE idempotency_test_operate_all;
SELECT count(*) FROM idempotency_read_distributed('idempotency_record') AS (a text);
\set VERBOSITY sqlstate
SELECT * FROM idempotency_read_distributed('idempotency_keys') AS (a int);
SELECT idempotency_read_distributed('idempotency_keys');
SELECT * FROM idempotency_read_distributed(NULL) AS (a int);
RESET ROLE;

-- Row security on account hides the keys of all accounts.
ALTER TABLE account ENABLE ROW LEVEL SECURITY;
SET ROLE idempotency_test_read_all;
SELECT DISTINCT operation FROM idempotency_keys ORDER BY 1;
