-- Optional: lets only the role webhook create credits. Load this file
-- after holds.sql, in one transaction, and again after a restore.
--
-- webapp loses its use access, and with it transaction mode. It calls
-- these wrappers instead, which run with the owner's privileges.
--
-- A wrapper that names the schema idempotency has a quoted body,
-- because a recorded dependency would stop a switch of editions.

-- Fails if the schema exists, unless this file has created it.
DO $$ BEGIN
    PERFORM FROM pg_proc JOIN pg_namespace AS n ON n.oid = pronamespace
     WHERE nspname = 'billing' AND proname = 'open_account'
       AND pg_get_userbyid(nspowner) = current_user;
    IF NOT FOUND THEN
        CREATE SCHEMA billing;
    END IF;
END $$;

CREATE OR REPLACE FUNCTION billing.open_account(account bigint)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = public, pg_temp AS $$
    INSERT INTO idempotency.account VALUES (account, 0)
        ON CONFLICT DO NOTHING
$$;

CREATE OR REPLACE FUNCTION billing.top_up(
    payment_id text, account bigint, amount public.credits)
RETURNS boolean SECURITY DEFINER SET search_path = public, pg_temp
RETURN public.top_up(payment_id, account, amount);

CREATE OR REPLACE FUNCTION billing.purchase(
    buyer bigint, key text, request jsonb)
RETURNS TABLE (state text, replayed boolean, response jsonb)
LANGUAGE sql SECURITY DEFINER SET search_path = public, pg_temp AS $$
    SELECT state, replayed, response FROM idempotency.run_once(
        buyer::text, 'purchase:v1', key, request, 'purchase(jsonb)')
$$;

CREATE OR REPLACE FUNCTION billing.transfer(
    payer bigint, key text, request jsonb)
RETURNS TABLE (state text, replayed boolean, response jsonb)
LANGUAGE sql SECURITY DEFINER SET search_path = public, pg_temp AS $$
    SELECT state, replayed, response FROM idempotency.run_once(
        payer::text, 'transfer:v1', key, request, 'transfer(jsonb)')
$$;

CREATE OR REPLACE FUNCTION billing.refund(
    buyer bigint, purchase_id text)
RETURNS boolean SECURITY DEFINER SET search_path = public, pg_temp
RETURN public.refund(buyer, purchase_id);

CREATE OR REPLACE FUNCTION billing.hold(
    buyer bigint, estimate public.credits, call text DEFAULT NULL)
RETURNS text SECURITY DEFINER SET search_path = public, pg_temp
RETURN public.hold(buyer, estimate, call);

CREATE OR REPLACE FUNCTION billing.settle(
    buyer bigint, hold_id text, cost bigint)
RETURNS boolean SECURITY DEFINER SET search_path = public, pg_temp
RETURN public.settle(buyer, hold_id, cost);

-- PUBLIC can execute a new function, and default privileges may have
-- granted more.
DO $$ BEGIN EXECUTE (
    SELECT concat_ws(', ', 'REVOKE ALL ON SCHEMA billing FROM PUBLIC',
                     string_agg(grantee::regrole::text, ', '))
      FROM pg_namespace, aclexplode(nspacl)
     WHERE nspname = 'billing' AND grantee NOT IN (0, nspowner));
END $$;
-- Members of pg_read_all_data have USAGE on every schema.
DO $$ BEGIN EXECUTE (
    SELECT concat_ws(', ', 'REVOKE ALL ON FUNCTION billing.top_up,
        billing.open_account, billing.purchase, billing.transfer,
        billing.refund, billing.hold, billing.settle FROM PUBLIC',
        string_agg(DISTINCT grantee::regrole::text, ', '))
      FROM pg_proc, aclexplode(proacl)
     WHERE pronamespace = 'billing'::regnamespace
       AND grantee NOT IN (0, proowner));
END $$;
GRANT USAGE ON SCHEMA billing TO webapp, webhook;
GRANT EXECUTE ON FUNCTION billing.top_up TO webhook;
GRANT EXECUTE ON FUNCTION billing.open_account, billing.purchase,
    billing.transfer, billing.refund, billing.hold, billing.settle
   TO webapp;

SELECT idempotency.revoke_idempotency('webapp');
REVOKE ALL ON public.ledger, public.hold, idempotency.account
  FROM PUBLIC, webapp, webhook;
GRANT SELECT ON public.ledger, public.hold, idempotency.account
   TO webapp;

-- PL/pgSQL resolves the types of variables at a session's first call,
-- even if that call fails. So after a direct call, a wrapper could run
-- with the caller's temporary type in place of credits.
REVOKE ALL ON ROUTINE public.book, public.top_up, public.refund,
    public.purchase, public.transfer, public.hold, public.settle,
    public.release_holds
  FROM PUBLIC, webapp, webhook;

-- Fails if webapp could still create credits, for example with the
-- privileges of a role that it is a member of.
DO $$
DECLARE
    bypass text;
BEGIN
    SELECT format('role %s has %s', r.oid::regrole, p.privilege)
      INTO bypass
      FROM pg_roles AS r, LATERAL (
           SELECT 'CREATE on schema ' || name
             FROM unnest(current_schemas(false) || '{public}') AS name
            WHERE has_schema_privilege(r.oid, name, 'CREATE')
           UNION ALL
           -- A schema with the owner's name would precede public in the
           -- owner's search_path.
           SELECT 'CREATE on the database'
            WHERE has_database_privilege(r.oid, current_database(),
                                         'CREATE')
           UNION ALL
           -- On PostgreSQL 15, such a role can join webhook.
           SELECT 'CREATEROLE' WHERE r.rolcreaterole
           UNION ALL
           SELECT 'write access to ' || name
             FROM unnest('{public.ledger, public.hold,
                           idempotency.account}'::text[]) AS name
            WHERE has_any_column_privilege(r.oid, name, 'INSERT,UPDATE')
               OR has_table_privilege(r.oid, name,
                                      'DELETE,TRUNCATE,TRIGGER')
           UNION ALL
           SELECT 'EXECUTE on ' || name
             FROM unnest('{idempotency.consume_once, billing.top_up,
                           public.book, public.refund, public.purchase,
                           public.transfer, public.hold,
                           public.settle}'::text[]) AS name
            WHERE has_function_privilege(r.oid, name::regproc,
                                         'EXECUTE')
           ) AS p (privilege)
     WHERE pg_has_role('webapp', r.oid, 'MEMBER');
    IF FOUND THEN
        RAISE 'webapp could still create credits: %', bypass
            USING HINT = 'Revoke that, and load this file again.';
    END IF;
END $$;
