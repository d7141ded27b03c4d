-- Hand-written competitors of debit_batch() and run_batch(). They store declines and handle repeated keys, but have no
-- foreign key, grants, argument checks, metrics or durable replays. Each function takes accounts, keys and amounts.
CREATE SCHEMA items;
CREATE TABLE items.account (LIKE public.account INCLUDING ALL);
INSERT INTO items.account TABLE public.account;

-- In a balance, -1 is a decline. In the arrays below, -2 is a missing account and -3 a mismatch.
CREATE TABLE items.debit (
    account_id bigint, amount bigint NOT NULL, balance bigint NOT NULL, created_at timestamptz NOT NULL DEFAULT now(),
    request_key text COLLATE "C", PRIMARY KEY (account_id, request_key));

CREATE FUNCTION items.verdict(balance bigint) RETURNS text IMMUTABLE
RETURN CASE WHEN balance >= 0 THEN 'completed' WHEN balance = -1 THEN 'refused' WHEN balance = -2 THEN 'failed'
            ELSE 'mismatch' END;

-- Locks the accounts, which serializes the keys, and looks each key up.
CREATE FUNCTION items.debit_with_lookups(a bigint[], k text[], n bigint[])
RETURNS TABLE (ordinality bigint, verdict text, replayed boolean, response bigint)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    ids bigint[];
    balances bigint[];
    r record;
    p int := 0;
    current bigint;
    rest bigint;
    stored bigint;
    after bigint[] := array_fill(-2::bigint, ARRAY[cardinality(a)]);
    is_old boolean[] := array_fill(false, ARRAY[cardinality(a)]);
BEGIN
    -- A whole redelivery takes no lock.
    IF EXISTS (SELECT FROM items.debit AS d WHERE d.account_id = a[1] AND d.request_key = k[1]) THEN
        SELECT array_agg(CASE WHEN d.amount = u.n THEN d.balance ELSE -3 END), count(d.amount) INTO balances, stored
          FROM unnest(a, k, n) AS u (a, k, n)
          LEFT JOIN LATERAL (SELECT * FROM items.debit WHERE account_id = u.a AND request_key = u.k OFFSET 0) AS d ON true;
        IF stored = cardinality(a) THEN
            RETURN QUERY SELECT i, items.verdict(b), b >= -1, CASE WHEN b >= 0 THEN b END
                           FROM unnest(balances) WITH ORDINALITY AS u (b, i);
            RETURN;
        END IF;
    END IF;
    SELECT array_agg(account_id), array_agg(balance) INTO ids, balances
      FROM (SELECT * FROM items.account WHERE account_id = ANY (a) ORDER BY account_id FOR NO KEY UPDATE) AS locked;
    FOR r IN SELECT u.a, u.n, u.i, u.first, d.amount, d.balance
               FROM (SELECT u.*, first_value(i) OVER (PARTITION BY u.a, u.k COLLATE "C" ORDER BY i
                                                      ROWS UNBOUNDED PRECEDING) AS first
                       FROM unnest(a, k, n) WITH ORDINALITY AS u (a, k, n, i)) AS u
               LEFT JOIN LATERAL (SELECT * FROM items.debit WHERE account_id = u.a AND request_key = u.k OFFSET 0) AS d
                 ON true
              ORDER BY u.a, u.i LOOP
        IF r.a IS DISTINCT FROM current THEN
            CONTINUE WHEN r.a IS DISTINCT FROM ids[p + 1];
            IF p > 0 THEN balances[p] := rest; END IF;
            p := p + 1;
            current := r.a;
            rest := balances[p];
        END IF;
        IF r.amount IS NULL AND r.first = r.i AND r.n <= rest THEN
            rest := rest - r.n;
            after[r.i] := rest;
        ELSIF r.amount IS NULL AND r.first = r.i THEN
            after[r.i] := -1;
        ELSE
            is_old[r.i] := true;
            after[r.i] := CASE WHEN r.n = COALESCE(r.amount, n[r.first]) THEN COALESCE(r.balance, after[r.first]) ELSE -3 END;
        END IF;
    END LOOP;
    IF p > 0 THEN balances[p] := rest; END IF;
    INSERT INTO items.debit (account_id, request_key, amount, balance)
    SELECT u.a, u.k, u.n, u.b FROM unnest(a, k, n, after, is_old) AS u (a, k, n, b, is_old) WHERE u.b >= -1 AND NOT u.is_old;
    UPDATE items.account SET balance = u.b FROM unnest(ids, balances) AS u (id, b) WHERE account_id = u.id AND balance <> u.b;
    RETURN QUERY SELECT i, items.verdict(b), o AND b >= -1, CASE WHEN b >= 0 THEN b END
                   FROM unnest(after, is_old) WITH ORDINALITY AS u (b, o, i);
END $$;

-- Assumes that all keys are new if the first is, and starts again with lookups after a unique violation.
CREATE FUNCTION items.debit_without_lookups(a bigint[], k text[], n bigint[])
RETURNS TABLE (ordinality bigint, verdict text, replayed boolean, response bigint)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
DECLARE
    ids bigint[];
    balances bigint[];
    i int;
    p int := 0;
    current bigint;
    rest bigint;
    after bigint[] := array_fill(-2::bigint, ARRAY[cardinality(a)]);
BEGIN
    IF NOT EXISTS (SELECT FROM items.debit AS d WHERE d.account_id = a[1] AND d.request_key = k[1]) THEN
        BEGIN
            SELECT array_agg(account_id), array_agg(balance) INTO ids, balances
              FROM (SELECT * FROM items.account WHERE account_id = ANY (a) ORDER BY account_id FOR NO KEY UPDATE) AS locked;
            FOREACH i IN ARRAY ARRAY(SELECT u.i::int FROM unnest(a) WITH ORDINALITY AS u (a, i) ORDER BY u.a, u.i) LOOP
                IF a[i] IS DISTINCT FROM current THEN
                    CONTINUE WHEN a[i] IS DISTINCT FROM ids[p + 1];
                    IF p > 0 THEN balances[p] := rest; END IF;
                    p := p + 1;
                    current := a[i];
                    rest := balances[p];
                END IF;
                IF n[i] <= rest THEN
                    rest := rest - n[i];
                    after[i] := rest;
                ELSE
                    after[i] := -1;
                END IF;
            END LOOP;
            IF p > 0 THEN balances[p] := rest; END IF;
            INSERT INTO items.debit (account_id, request_key, amount, balance)
            SELECT * FROM unnest(a, k, n, after) AS u (a, k, n, b) WHERE u.b >= -1;
            UPDATE items.account SET balance = u.b FROM unnest(ids, balances) AS u (id, b)
             WHERE account_id = u.id AND balance <> u.b;
            RETURN QUERY SELECT u.i, items.verdict(b), false, CASE WHEN b >= 0 THEN b END
                           FROM unnest(after) WITH ORDINALITY AS u (b, i);
            RETURN;
        EXCEPTION WHEN unique_violation THEN
            NULL;
        END;
    END IF;
    RETURN QUERY SELECT * FROM items.debit_with_lookups(a, k, n);
END $$;

-- The limit for debit_batch(): it only inserts finished records, without accounts or results.
CREATE TABLE items.bare (LIKE public.request_result INCLUDING DEFAULTS INCLUDING INDEXES);
CREATE FUNCTION items.bare_insert(a bigint[], k text[], n bigint[]) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    INSERT INTO items.bare SELECT u.a, 'debit:v1', u.k, '{"amount": 500}', '{"balance": 999999999999}'
      FROM unnest(a, k) AS u (a, k);
END $$;

-- A billing job on the application's own tables. It locks and updates each wallet once, and writes a ledger.
CREATE TABLE items.wallet (
    customer_id bigint, currency text, balance numeric NOT NULL CHECK (balance >= 0), PRIMARY KEY (customer_id, currency)
) WITH (fillfactor = 70);
INSERT INTO items.wallet SELECT account_id, 'EUR', balance FROM public.account;
CREATE TABLE items.ledger (at timestamptz DEFAULT now(), event text, customer_id bigint, currency text, amount numeric);
CREATE TYPE items.event AS (id text, customer_id bigint, currency text, amount numeric);

CREATE FUNCTION items.bill(events items.event[]) RETURNS TABLE (n bigint, status text) LANGUAGE plpgsql AS $$
DECLARE
    e record;
    customer bigint;
    unit text;
    rest numeric;
    paid items.event[] := '{}';
BEGIN
    FOR e IN WITH w AS MATERIALIZED (
                 SELECT * FROM items.wallet WHERE (customer_id, currency) IN (SELECT customer_id, currency FROM unnest(events))
                  ORDER BY customer_id, currency FOR NO KEY UPDATE)
             SELECT * FROM unnest(events) WITH ORDINALITY AS u LEFT JOIN w USING (customer_id, currency)
              ORDER BY customer_id, currency, ordinality LOOP
        IF (customer, unit) IS DISTINCT FROM (e.customer_id, e.currency) THEN
            customer := e.customer_id;
            unit := e.currency;
            rest := e.balance;
        END IF;
        n := e.ordinality;
        status := CASE WHEN rest IS NULL THEN 'no wallet' WHEN rest < e.amount THEN 'declined' ELSE 'paid' END;
        IF status = 'paid' THEN
            rest := rest - e.amount;
            paid := paid || ROW(e.id, customer, unit, e.amount)::items.event;
        END IF;
        RETURN NEXT;
    END LOOP;
    INSERT INTO items.ledger SELECT now(), p.id, p.customer_id, p.currency, -p.amount FROM unnest(paid) AS p;
    UPDATE items.wallet AS w SET balance = balance - t.total
      FROM (SELECT customer_id, currency, sum(amount) AS total FROM unnest(paid) GROUP BY 1, 2) AS t
     WHERE (w.customer_id, w.currency) = (t.customer_id, t.currency);
END $$;

-- The job with run_batch(), which the caller's search_path takes from either edition.
CREATE FUNCTION items.effect(scopes text[], keys text[], requests jsonb[]) RETURNS TABLE (n bigint, response jsonb)
LANGUAGE plpgsql AS $$
BEGIN
    RETURN QUERY SELECT b.n, to_jsonb(b.status) FROM items.bill(ARRAY(
        SELECT ROW(k, s::bigint, r ->> 'currency', (r -> 'amount')::numeric)::items.event
          FROM unnest(scopes, keys, requests) AS u (s, k, r))) AS b;
END $$;
CREATE FUNCTION items.bill_with_run_batch(a bigint[], k text[], n bigint[])
RETURNS TABLE (ordinality bigint, verdict text, replayed boolean, response jsonb) LANGUAGE sql AS $$
    SELECT ordinality, verdict, replayed, response
      FROM run_batch(a::text[], 'usage:v1', k,
                     ARRAY(SELECT jsonb_build_object('currency', 'EUR', 'amount', unnest(n))),
                     'items.effect(text[], text[], jsonb[])')
$$;

-- The job by hand. The wallets' locks serialize the keys, so it runs the effect first, and writes each record once.
-- Each FULL JOIN keeps the planner from a nested loop, which would take quadratic time.
CREATE TABLE items.seen (
    customer_id bigint, key text COLLATE "C", request text NOT NULL, status text,
    created_at timestamptz NOT NULL DEFAULT now(), PRIMARY KEY (customer_id, key));
CREATE FUNCTION items.bill_by_hand(a bigint[], k text[], amounts bigint[])
RETURNS TABLE (ordinality bigint, verdict text, replayed boolean, response text)
LANGUAGE plpgsql SET plan_cache_mode = force_generic_plan SET enable_seqscan = off SET jit = off AS $$
BEGIN
    PERFORM FROM items.wallet WHERE customer_id = ANY (a) AND currency = 'EUR' ORDER BY customer_id FOR NO KEY UPDATE;
    RETURN QUERY
    WITH e AS MATERIALIZED (
        SELECT u.*, ROW('EUR', u.amount)::text AS given, s.request, s.status,
               min(u.i) OVER (PARTITION BY u.a, u.k COLLATE "C") AS first
          FROM unnest(a, k, amounts) WITH ORDINALITY AS u (a, k, amount, i)
          LEFT JOIN LATERAL (SELECT * FROM items.seen WHERE customer_id = u.a AND key = u.k OFFSET 0) AS s ON true
    ), new AS MATERIALIZED (
        SELECT e.*, row_number() OVER (ORDER BY e.i) AS n FROM e WHERE e.status IS NULL AND e.i = e.first
    ), done AS MATERIALIZED (
        SELECT new.i, new.a, new.k, new.given, b.status
          FROM items.bill(ARRAY(SELECT ROW(x.k, x.a, 'EUR', x.amount)::items.event FROM new AS x ORDER BY x.n)) AS b
          FULL JOIN new USING (n)
    ), stored AS (
        INSERT INTO items.seen SELECT d.a, d.k, d.given, d.status FROM done AS d)
    SELECT e.i, CASE WHEN e.given <> COALESCE(e.request, d.given) THEN 'mismatch' ELSE 'completed' END,
           e.status IS NOT NULL OR e.i <> e.first, COALESCE(e.status, d.status)
      FROM e FULL JOIN done AS d ON d.i = e.first ORDER BY e.i;
END $$;

GRANT USAGE ON SCHEMA items TO bench;
GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA items TO bench;
