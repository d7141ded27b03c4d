-- A NOINHERIT member has neither the grants of its group nor the access of the table owner until it runs SET ROLE.
-- The members have the SQL privileges on all functions and views, so that only the extension's checks can reject them.
\i tests/regress/helpers/bare.psql
\i tests/regress/helpers/rejections.psql
CREATE ROLE regress_owner;
CREATE ROLE regress_group;
CREATE ROLE regress_in_group NOINHERIT IN ROLE regress_group;
CREATE ROLE regress_in_owner NOINHERIT IN ROLE regress_owner;
SELECT current_database() AS here \gset
GRANT CREATE ON DATABASE :"here" TO regress_owner;
GRANT USAGE ON SCHEMA t TO PUBLIC;
SET ROLE regress_owner;
CREATE SCHEMA bank;
CREATE EXTENSION idempotency SCHEMA bank;
SET search_path = bank;
SELECT FROM unnest('{use,operate}'::text[]) AS access, grant_idempotency('regress_group', access, '{*}');
SELECT state FROM begin_attempt('s', 'a:v1', 'k', '1', lease => '1 microsecond');
RESET ROLE;
GRANT USAGE ON SCHEMA bank TO PUBLIC;
GRANT EXECUTE ON ALL ROUTINES IN SCHEMA bank TO regress_in_group, regress_in_owner;
GRANT SELECT ON idempotency_keys, idempotency_attention, idempotency_attempt_events, idempotency_metrics
   TO regress_in_group, regress_in_owner;

CREATE FUNCTION t.calls() RETURNS TABLE (call text, result text) LANGUAGE sql AS $$
    SELECT call, COALESCE(t.cause(a.code, a.reason, a.message), a.result)
      FROM unnest(ARRAY[
               $c$state FROM run_sql_once('s', 'b:v1', current_user, '1', 'SELECT 1')$c$,
               $c$state FROM find_attempt('s', 'a:v1', 'k')$c$,
               $c$needs_reconciliation('a:v1')$c$,
               $c$count(*) FROM claim_stale_attempts(1, 'other:v1')$c$,
               $c$forget_scope('other')$c$,
               $c$purge_idempotency_batch(1)$c$,
               $c$idempotency_has_access('use', 's')$c$,
               $c$idempotency_has_access('operate')$c$,
               $c$EXISTS (TABLE idempotency_keys)$c$,
               $c$EXISTS (TABLE idempotency_attention)$c$,
               $c$EXISTS (TABLE idempotency_attempt_events)$c$,
               $c$EXISTS (TABLE idempotency_metrics)$c$]) AS call,
           t.attempt('SELECT ' || call) AS a
$$;

SET SESSION AUTHORIZATION regress_in_group;
SELECT * FROM t.calls();
SET ROLE regress_group;
SELECT * FROM t.calls();

SET SESSION AUTHORIZATION regress_in_owner;
SELECT * FROM t.calls();
SET ROLE regress_owner;
SELECT * FROM t.calls();

RESET SESSION AUTHORIZATION;
DROP EXTENSION idempotency;
DROP OWNED BY regress_owner, regress_group, regress_in_group, regress_in_owner;
DROP ROLE regress_owner, regress_group, regress_in_group, regress_in_owner;
