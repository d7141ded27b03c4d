-- The core of the extension "idempotency" for servers that load no library of one's own: tables and functions in
-- plain SQL and PL/pgSQL, with the names, answers and errors of the extension. See docs/hosted.md.
--
--   CREATE SCHEMA idempotency;
--   PGOPTIONS='-c search_path=idempotency' psql -1 -f idempotency.sql
--
-- It installs into the first schema of the search path, as the role that runs it, who needs no special right.
-- psql reads the next line; leave it out where this file is pasted into another tool.
\set ON_ERROR_STOP on

DO $do$
BEGIN
    IF to_regclass('idempotency_record') IS NOT NULL THEN
        RAISE duplicate_table USING MESSAGE = format('"idempotency" is already installed: %s exists', 'idempotency_record'::regclass),
            HINT = 'Nothing was changed.';
    ELSIF EXISTS (SELECT FROM pg_namespace AS n, aclexplode(n.nspacl) AS a WHERE n.nspname = current_schema() AND a.privilege_type = 'CREATE'
                     AND a.grantee <> ALL (ARRAY[n.nspowner, quote_ident(current_user)::regrole])) THEN
        RAISE insufficient_privilege USING MESSAGE = format('others may create objects in schema %I', current_schema()),
            HINT = 'Functions of theirs would run with your rights: install into a schema of its own, or revoke CREATE on this one.';
    END IF;
    -- The functions below keep the path that they are made with: this schema and no other.
    PERFORM set_config('idempotency_sql.path', current_setting('search_path'), false),
            set_config('search_path', quote_ident(current_schema()) || ', pg_temp', false);
END $do$;

-- ---- tables, as in the extension -----------------------------------------------------------------

CREATE TABLE account (
    account_id bigint NOT NULL CONSTRAINT account_pkey PRIMARY KEY,
    balance bigint NOT NULL CONSTRAINT account_balance_check CHECK (balance >= 0)
);
CREATE TABLE request_result (
    account_id bigint NOT NULL CONSTRAINT request_result_account_id_fkey REFERENCES account,
    operation text COLLATE "C" NOT NULL,
    request_key text COLLATE "C" NOT NULL,
    request jsonb NOT NULL,
    response jsonb NOT NULL,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT request_result_pkey PRIMARY KEY (account_id, operation, request_key)
);
CREATE TABLE processed_message (
    subscriber text COLLATE "C" NOT NULL,
    message_id uuid NOT NULL,
    account_id bigint NOT NULL CONSTRAINT processed_message_account_id_fkey REFERENCES account,
    amount bigint,
    message jsonb,
    processed_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT processed_message_pkey PRIMARY KEY (subscriber, message_id)
);
CREATE TABLE idempotency_record (
    scope text COLLATE "C" NOT NULL,
    operation text COLLATE "C" NOT NULL,
    request_key text COLLATE "C" NOT NULL,
    state text COLLATE "C" NOT NULL DEFAULT 'pending' CONSTRAINT idempotency_record_state_check
        CHECK (state = ANY (ARRAY['pending', 'completed', 'refused', 'unknown', 'abandoned', 'gone'])),
    request jsonb,
    response jsonb,
    http_status integer,
    sqlstate text COLLATE "C",
    message text COLLATE "C",
    detail text COLLATE "C",
    hint text COLLATE "C",
    comparison jsonb,
    created_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    completed_at timestamptz,
    attempt integer,
    token uuid,
    lease_until timestamptz,
    recovery_point text COLLATE "C",
    recovery_data jsonb,
    provider_key text COLLATE "C",
    CONSTRAINT idempotency_record_pkey PRIMARY KEY (scope, operation, request_key)
);
CREATE TABLE accepted_message (
    subscriber text COLLATE "C" NOT NULL,
    message_id text COLLATE "C" NOT NULL,
    message jsonb,
    comparison jsonb,
    accepted_at timestamptz NOT NULL DEFAULT clock_timestamp(),
    CONSTRAINT accepted_message_pkey PRIMARY KEY (subscriber, message_id)
);
-- Reservations that are open, the latest last; nothing of a finished record is in it.
CREATE INDEX idempotency_record_open_idx ON idempotency_record (created_at) WHERE lease_until IS NOT NULL;
-- No body comes into the server's statistics, where it would outlast its record.
ALTER TABLE request_result ALTER request SET STATISTICS 0, ALTER response SET STATISTICS 0;
ALTER TABLE processed_message ALTER message SET STATISTICS 0;
ALTER TABLE accepted_message ALTER message SET STATISTICS 0, ALTER comparison SET STATISTICS 0;
ALTER TABLE idempotency_record ALTER request SET STATISTICS 0, ALTER response SET STATISTICS 0,
    ALTER comparison SET STATISTICS 0, ALTER message SET STATISTICS 0, ALTER detail SET STATISTICS 0, ALTER hint SET STATISTICS 0, ALTER recovery_data SET STATISTICS 0;

CREATE TYPE idempotency_outcome AS (state text, replayed boolean, response jsonb, http_status integer,
    sqlstate text, message text, detail text, hint text, created_at timestamptz, completed_at timestamptz, expires_at timestamptz);
CREATE TYPE idempotency_acceptance AS (ordinality bigint, message_id text, verdict text);

-- ---- errors and arguments ------------------------------------------------------------------------

CREATE FUNCTION idempotency_fail(code text, reason text, problem text, advice text, more text DEFAULT '') RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION USING ERRCODE = code, MESSAGE = problem, HINT = advice, CONSTRAINT = reason,
        DETAIL = format('Reason: %s.%s', reason, more);
END $$;

CREATE FUNCTION idempotency_invalid(problem text, advice text) RETURNS void LANGUAGE sql SET search_path FROM CURRENT AS $$
    SELECT idempotency_fail('22023', 'idempotency_invalid_argument', problem, advice)
$$;

CREATE FUNCTION idempotency_wrong_state(what text, advice text) RETURNS void LANGUAGE sql AS $$
    SELECT idempotency_fail('55000', 'idempotency_wrong_state', 'idempotency key is in the wrong state for this call', advice, ' ' || what)
$$;

CREATE FUNCTION idempotency_check_name(what text, name text, longest integer DEFAULT 255) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF name IS NULL THEN
        PERFORM idempotency_invalid(what || ' must not be null', 'Pass a value for every argument that has no default.');
    ELSIF name = '' THEN
        PERFORM idempotency_invalid(what || ' must not be empty', 'Pass a value that stays the same on every retry.');
    ELSIF octet_length(name) > longest THEN
        PERFORM idempotency_invalid(format('%s is too long: %s bytes, at most %s are allowed', what, octet_length(name), longest),
            'Use a shorter identity, such as a UUID or a digest of the long one.');
    ELSIF what IN ('scope', 'subscriber') AND name ~ '^[ \t\n\f\r]*$' THEN
        PERFORM idempotency_invalid(what || ' must not be blank', 'Pass the owner of the key, such as an account or a tenant.');
    END IF;
END $$;

CREATE FUNCTION idempotency_check_identity(scope text, operation text, request_key text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    PERFORM idempotency_check_name('scope', scope), idempotency_check_name('operation', operation);
    IF operation !~ '^[a-z0-9][a-z0-9_.-]*:v[0-9]+$' THEN
        PERFORM idempotency_invalid('operation must be a name and a version, as in place-order:v1',
            'A name has lower-case letters, digits, dots, dashes and underscores, and begins with a letter or digit.');
    END IF;
    PERFORM idempotency_check_name('request_key', request_key);
    IF operation = 'debit:v1' AND (scope !~ '^(0|-?[1-9][0-9]{0,18})$' OR scope::numeric NOT BETWEEN -9223372036854775808 AND 9223372036854775807) THEN
        PERFORM idempotency_invalid('the scope of a debit must be an account''s id', 'Pass the id in digits, as account_id::text.');
    ELSIF operation = 'consume:v1' AND request_key !~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        PERFORM idempotency_invalid('the request key of a consumed message must be its UUID', 'Pass the id as message_id::text.');
    END IF;
END $$;

CREATE FUNCTION idempotency_check_body(what text, body jsonb) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    IF pg_column_size(body) > 16777216 THEN
        PERFORM idempotency_invalid(format('%s is too large: %s bytes, at most 16777216 are allowed', what, pg_column_size(body)),
            'Pass less, or raise the limit with define_operation() or alter_operation().');
    END IF;
END $$;

CREATE FUNCTION idempotency_check_status(http_status integer) RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
BEGIN
    IF http_status IS NULL THEN
        PERFORM idempotency_check_name('http_status', NULL);
    ELSIF http_status NOT BETWEEN 100 AND 599 THEN
        PERFORM idempotency_invalid(format('http_status must be between 100 and 599, not %s', http_status),
            'Pass the status that the reply was, or would have been, sent with.');
    END IF;
END $$;

-- How long to wait for a key, in milliseconds; NULL for ever.
CREATE FUNCTION idempotency_bound(wait_timeout interval) RETURNS bigint LANGUAGE plpgsql AS $$
DECLARE
    setting text := current_setting('idempotency.wait_timeout', true);
    ms numeric := EXTRACT(epoch FROM wait_timeout) * 1000;
BEGIN
    IF ms < 0 THEN
        PERFORM idempotency_invalid('wait_timeout must not be negative', 'Pass 0 not to wait at all, or no value to wait as the setting says.');
    ELSIF ms IS NULL AND setting <> '' AND setting <> '-1' THEN
        ms := EXTRACT(epoch FROM CASE WHEN setting ~ '^\d+$' THEN setting || 'ms' ELSE setting END::interval) * 1000;
    END IF;
    RETURN CASE WHEN ms IS NOT NULL THEN least(greatest(ceil(ms), 1), 2147483647) END;
END $$;

-- ---- comparing requests --------------------------------------------------------------------------

-- The first eight paths at which two bodies differ, in the order of the extension. Bodies may be thousands of levels
-- deep, so that what is still to be compared is in a list and not on the stack.
CREATE FUNCTION idempotency_differences(stored jsonb, given jsonb, root text DEFAULT '') RETURNS text[] LANGUAGE plpgsql IMMUTABLE AS $$
DECLARE
    found text[] := '{}';
    paths text[] := ARRAY[root]; olds jsonb[] := ARRAY[stored]; news jsonb[] := ARRAY[given]; n integer := 1;
    path text; old jsonb; new jsonb; is_object boolean;
    nested_paths text[]; nested_olds jsonb[]; nested_news jsonb[]; r record;
BEGIN
    WHILE n > 0 AND cardinality(found) < 8 LOOP
        path := paths[n]; old := olds[n]; new := news[n];
        paths := paths[:n - 1]; olds := olds[:n - 1]; news := news[:n - 1];
        is_object := jsonb_typeof(old) = 'object';
        IF old = new THEN
            NULL;
        ELSIF jsonb_typeof(old) <> jsonb_typeof(new) OR jsonb_typeof(old) NOT IN ('object', 'array') THEN
            found := found || CASE path WHEN '' THEN '(root)' ELSE path END;
        ELSE
            nested_paths := '{}'; nested_olds := '{}'; nested_news := '{}';
            FOR r IN
                WITH o AS (SELECT key, value FROM jsonb_each(CASE WHEN is_object THEN old END)
                           UNION ALL SELECT (i - 1)::text, value FROM jsonb_array_elements(CASE WHEN NOT is_object THEN old END) WITH ORDINALITY AS e (value, i)),
                     g AS (SELECT key, value FROM jsonb_each(CASE WHEN is_object THEN new END)
                           UNION ALL SELECT (i - 1)::text, value FROM jsonb_array_elements(CASE WHEN NOT is_object THEN new END) WITH ORDINALITY AS e (value, i)),
                     b AS (SELECT key, o.value AS old, g.value AS new,
                                  row_number() OVER (ORDER BY CASE WHEN NOT is_object THEN key::integer END, key COLLATE "C") AS place
                             FROM o FULL JOIN g USING (key) WHERE o.value IS DISTINCT FROM g.value)
                SELECT path || '/' || replace(replace(replace(replace(replace(key, '~', '~0'), '/', '~1'), E'\n', '\n'), E'\t', '\t'), E'\r', '\r') AS path, b.old, b.new
                  FROM b ORDER BY (b.old IS NOT NULL AND b.new IS NOT NULL), b.new IS NOT NULL, CASE WHEN b.new IS NULL AND is_object THEN -place ELSE place END
                 LIMIT 8
            LOOP
                IF octet_length(r.path) > 120 THEN
                    r.path := '…' || right(r.path, 120);
                END IF;
                IF r.new IS NULL OR r.old IS NULL THEN
                    found := found || (r.path || CASE WHEN r.new IS NULL THEN ' (missing)' ELSE ' (added)' END);
                ELSE
                    -- The first comes last, since the list is read from its end.
                    nested_paths := r.path || nested_paths; nested_olds := r.old || nested_olds; nested_news := r.new || nested_news;
                END IF;
            END LOOP;
            paths := paths || nested_paths; olds := olds || nested_olds; news := news || nested_news;
        END IF;
        n := cardinality(paths);
    END LOOP;
    RETURN found[:8];
END $$;

CREATE FUNCTION idempotency_mismatch(paths text[]) RETURNS void LANGUAGE sql AS $$
    SELECT idempotency_fail('22023', 'idempotency_request_mismatch', 'idempotency key reused with different request',
        'Send the original request again, or use a new key for a new request.',
        CASE WHEN paths = '{}' THEN ' The requests differ.' ELSE
            format(' Differing paths: %s%s.', array_to_string(paths, ', '), CASE WHEN cardinality(paths) = 8 THEN ', and possibly more' END) END)
$$;

-- Raises unless a stored state can be replayed.
CREATE FUNCTION idempotency_check_state(state text) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    CASE state
    WHEN 'abandoned' THEN PERFORM idempotency_fail('22023', 'idempotency_abandoned', 'idempotency key was abandoned',
        'The client has abandoned this request: do not perform it. Use a new key for a new request.');
    WHEN 'gone' THEN PERFORM idempotency_fail('22023', 'idempotency_gone', 'idempotency key was used and its record has been purged',
        'The response is no longer stored. Do not perform the request again.');
    WHEN 'own' THEN PERFORM idempotency_fail('55000', 'idempotency_unfinished', 'idempotency key used inside its own effect',
        'Use another key for the inner call, or make the call after the outer one has ended.');
    WHEN 'busy' THEN PERFORM idempotency_fail('55P03', 'idempotency_in_progress', 'another transaction holds the idempotency key',
        'Retry with the same key later, or allow a longer wait by the argument wait_timeout or "idempotency.wait_timeout".');
    WHEN 'attempt' THEN PERFORM idempotency_fail('55P03', 'idempotency_in_progress', 'an attempt holds the idempotency key',
        'Its owner performs the request outside the database. Settle it with the extension, which wrote it.');
    WHEN 'lost' THEN RAISE EXCEPTION USING ERRCODE = '40001', MESSAGE = 'could not serialize access to an idempotency key',
        HINT = 'Retry the transaction with the same key.';
    ELSE END CASE;
END $$;

-- ---- winning a key -------------------------------------------------------------------------------

-- Inserts the record of a key: when it was won, or NULL where somebody else has it, for whom this waits. The primary key
-- decides; nothing else may.
CREATE FUNCTION idempotency_insert(bound bigint, scope text, operation text, request_key text, request jsonb, response jsonb DEFAULT NULL,
    state text DEFAULT 'pending', lease_until timestamptz DEFAULT NULL, account_id bigint DEFAULT NULL, amount bigint DEFAULT NULL) RETURNS timestamptz
LANGUAGE plpgsql AS $$
DECLARE won_at timestamptz;
BEGIN
    IF bound IS NOT NULL THEN
        RETURN idempotency_insert_within(current_setting('lock_timeout'), $1, $2, $3, $4, $5, $6, $7, $8, $9, $10);
    END IF;
    CASE operation
    WHEN 'debit:v1' THEN
        INSERT INTO request_result AS r (account_id, operation, request_key, request, response) VALUES ($2::bigint, $3, $4, $5, $6)
        ON CONFLICT ON CONSTRAINT request_result_pkey DO NOTHING RETURNING r.created_at INTO won_at;
    WHEN 'consume:v1' THEN
        INSERT INTO processed_message AS p (subscriber, message_id, account_id, amount, message) VALUES ($2, $4::uuid, $9, $10, $5)
        ON CONFLICT ON CONSTRAINT processed_message_pkey DO NOTHING RETURNING p.processed_at INTO won_at;
    WHEN 'accept:v1' THEN
        INSERT INTO accepted_message AS a (subscriber, message_id, comparison) VALUES ($2, $4, $5)
        ON CONFLICT ON CONSTRAINT accepted_message_pkey DO NOTHING RETURNING a.accepted_at INTO won_at;
    ELSE
        INSERT INTO idempotency_record AS i (scope, operation, request_key, request, state, lease_until, completed_at)
        VALUES ($2, $3, $4, $5, $7, $8, CASE WHEN $7 <> 'pending' THEN clock_timestamp() END)
        ON CONFLICT ON CONSTRAINT idempotency_record_pkey DO NOTHING RETURNING i.created_at INTO won_at;
    END CASE;
    RETURN won_at;
END $$;

-- The same within a bound, in milliseconds. A lock_timeout of the caller's own that is shorter stays in force, and its error
-- stays itself. The function's own setting of lock_timeout ends with it, whatever triggers have set meanwhile.
CREATE FUNCTION idempotency_insert_within(usual text, bound bigint, scope text, operation text, request_key text, request jsonb, response jsonb,
    state text, lease_until timestamptz, account_id bigint, amount bigint) RETURNS timestamptz
LANGUAGE plpgsql SET lock_timeout = 0 AS $$
DECLARE is_shorter boolean := usual <> '0' AND EXTRACT(epoch FROM usual::interval) * 1000 <= bound;
BEGIN
    PERFORM set_config('lock_timeout', CASE WHEN is_shorter THEN usual ELSE bound::text END, true);
    RETURN idempotency_insert(NULL, $3, $4, $5, $6, $7, $8, $9, $10, $11);
EXCEPTION WHEN lock_not_available THEN
    IF is_shorter THEN
        RAISE;
    END IF;
    PERFORM idempotency_check_state('busy');
END $$;

-- The effects that run now, a line each with when it began and its identity. In a setting, which a savepoint takes back as it
-- does rows. Whoever writes into it harms only his own current_request().
CREATE FUNCTION idempotency_effects() RETURNS text LANGUAGE sql STABLE AS $$
    SELECT coalesce(current_setting('idempotency_sql.effects', true), '')
$$;
CREATE FUNCTION idempotency_effect(began timestamptz, scope text, operation text, request_key text) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT EXTRACT(epoch FROM began)::text || ' ' || jsonb_build_array(scope, operation, request_key)::text || E'\n'
$$;

-- ---- accounts ------------------------------------------------------------------------------------

CREATE FUNCTION idempotency_no_account(for_table text, id bigint) RETURNS void LANGUAGE plpgsql AS $$
BEGIN
    RAISE EXCEPTION USING ERRCODE = '23503', CONSTRAINT = for_table || '_account_id_fkey', TABLE = for_table, SCHEMA = current_schema(),
        MESSAGE = format('insert or update on table "%s" violates foreign key constraint "%1$s_account_id_fkey"', for_table),
        DETAIL = format('Key (account_id)=(%s) is not present in table "account".', id);
END $$;

CREATE FUNCTION idempotency_debit(id bigint, key text, debit bigint, OUT reply jsonb, OUT replayed boolean, OUT won_at timestamptz)
LANGUAGE plpgsql AS $$
DECLARE
    running text := idempotency_effects();
    r request_result;
    before bigint; after bigint; bound bigint;
BEGIN
    IF key IS NULL OR key = '' OR debit IS NULL OR debit <= 0 THEN
        PERFORM idempotency_invalid('key and positive amount required', 'Pass a key that is not empty and an amount of at least 1.');
    ELSIF id IS NULL OR octet_length(key) > 255 THEN
        PERFORM idempotency_check_name('request_key', key), idempotency_check_name('account_id', id::text);
    ELSIF running <> '' AND strpos(running, ' ' || jsonb_build_array(id::text, 'debit:v1', key)::text || E'\n') > 0 THEN
        PERFORM idempotency_check_state('own');
    END IF;
    IF current_setting('idempotency.wait_timeout', true) <> '' THEN
        bound := idempotency_bound(NULL);
    END IF;
    FOR round IN 1..100 LOOP
        SELECT * INTO r FROM request_result AS q WHERE q.account_id = id AND q.operation = 'debit:v1' AND q.request_key = key;
        IF FOUND THEN
            IF r.request <> jsonb_build_object('amount', debit) THEN
                PERFORM idempotency_check_state(CASE WHEN r.request <> 'null' THEN '' WHEN r.response = 'null' THEN 'abandoned' ELSE 'gone' END),
                        idempotency_mismatch(idempotency_differences(r.request, jsonb_build_object('amount', debit)));
            END IF;
            reply := r.response; replayed := true; won_at := r.created_at;
            RETURN;
        END IF;
        SELECT a.balance INTO before FROM account AS a WHERE a.account_id = id;
        IF NOT FOUND THEN
            PERFORM idempotency_no_account('request_result', id);
        END IF;
        -- The reply is predicted from the balance as it is now, so that the record is seldom written twice.
        reply := jsonb_build_object('balance', before - debit);
        won_at := idempotency_insert(bound, id::text, 'debit:v1', key, jsonb_build_object('amount', debit), reply);
        EXIT WHEN won_at IS NOT NULL;
    END LOOP;
    IF won_at IS NULL THEN
        PERFORM idempotency_check_state('lost');
    END IF;
    replayed := false;
    PERFORM set_config('idempotency_sql.effects', running || idempotency_effect(won_at, id::text, 'debit:v1', key), true);
    UPDATE account AS a SET balance = a.balance - debit WHERE a.account_id = id AND a.balance >= debit
    RETURNING a.balance INTO after;
    IF after IS NULL THEN
        -- Under a lock, since a credit may have been committed meanwhile.
        PERFORM FROM account AS a WHERE a.account_id = id AND a.balance >= debit FOR NO KEY UPDATE;
        IF NOT FOUND THEN
            PERFORM idempotency_fail('P0001', 'idempotency_insufficient_balance', 'insufficient balance',
                'Nothing was stored: the same key may be used again once the account holds the amount.');
        END IF;
        UPDATE account AS a SET balance = a.balance - debit WHERE a.account_id = id RETURNING a.balance INTO after;
    END IF;
    PERFORM set_config('idempotency_sql.effects', running, true);
    IF after IS NULL THEN
        PERFORM idempotency_wrong_state('The account was not changed.', 'Look for a trigger or a rule that suppresses the update.');
    ELSIF after <> before - debit THEN
        reply := jsonb_build_object('balance', after);
        UPDATE request_result AS q SET response = reply
         WHERE q.account_id = id AND q.operation = 'debit:v1' AND q.request_key = key;
    END IF;
END $$;

CREATE FUNCTION debit_once(account_id bigint, request_key text, amount bigint) RETURNS jsonb
LANGUAGE sql SECURITY DEFINER SET search_path FROM CURRENT AS $$
    SELECT (idempotency_debit(account_id, request_key, amount)).reply
$$;

CREATE FUNCTION debit_request(account_id bigint, request_key text, amount bigint) RETURNS idempotency_outcome
LANGUAGE sql SECURITY DEFINER SET search_path FROM CURRENT AS $$
    SELECT ROW('completed', d.replayed, d.reply, 200, NULL, NULL, NULL, NULL, d.won_at, d.won_at, NULL)::idempotency_outcome
      FROM idempotency_debit(account_id, request_key, amount) AS d
$$;

CREATE FUNCTION consume_once(subscriber text, message_id uuid, account_id bigint, amount bigint, message jsonb DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
#variable_conflict use_column
DECLARE
    m pg_catalog.record; running pg_catalog.text := idempotency_effects();
    won_at pg_catalog.timestamptz; after bigint;
BEGIN
    IF subscriber IS NULL OR octet_length(subscriber) > 255 OR subscriber ~ '^[ \t\n\f\r]*$' THEN
        PERFORM idempotency_check_name('subscriber', subscriber);
    ELSIF message_id IS NULL OR account_id IS NULL THEN
        PERFORM idempotency_check_name('message_id', message_id::text), idempotency_check_name('account_id', account_id::text);
    ELSIF amount IS NULL OR amount <= 0 THEN
        PERFORM idempotency_invalid('key and positive amount required', 'Pass a key that is not empty and an amount of at least 1.');
    ELSIF strpos(running, ' ' || jsonb_build_array(subscriber, 'consume:v1', message_id)::text || E'\n') > 0 THEN
        PERFORM idempotency_check_state('own');
    END IF;
    FOR round IN 1..100 LOOP
        SELECT * INTO m FROM processed_message AS p WHERE p.subscriber = $1 AND p.message_id = $2;
        IF FOUND THEN
            IF m.amount = 0 THEN
                PERFORM idempotency_check_state('gone');
            ELSIF m.account_id <> $3 THEN
                PERFORM idempotency_mismatch('{/account_id}');
            ELSIF m.amount IS NOT NULL AND (m.amount, m.message) IS DISTINCT FROM ($4, $5) THEN
                PERFORM idempotency_mismatch(CASE WHEN m.amount <> $4 THEN ARRAY['/amount'] ELSE '{}' END
                    || CASE WHEN m.message IS NULL AND $5 IS NULL THEN '{}' WHEN m.message IS NULL OR $5 IS NULL THEN ARRAY['/message']
                            ELSE idempotency_differences(m.message, $5, '/message') END);
            END IF;
            RETURN NULL;
        END IF;
        IF NOT EXISTS (SELECT FROM account AS a WHERE a.account_id = $3) THEN
            PERFORM idempotency_no_account('processed_message', $3);
        END IF;
        PERFORM idempotency_check_body('message', $5);
        won_at := idempotency_insert(idempotency_bound(NULL), $1, 'consume:v1', $2::text, $5, account_id => $3, amount => $4);
        EXIT WHEN won_at IS NOT NULL;
    END LOOP;
    IF won_at IS NULL THEN
        PERFORM idempotency_check_state('lost');
    END IF;
    PERFORM set_config('idempotency_sql.effects', running || idempotency_effect(won_at, $1, 'consume:v1', $2::text), true);
    UPDATE account AS a SET balance = a.balance + $4 WHERE a.account_id = $3 RETURNING a.balance INTO after;
    PERFORM set_config('idempotency_sql.effects', running, true);
    IF after IS NULL THEN
        PERFORM idempotency_wrong_state('The account was not changed.', 'Look for a trigger or a rule that suppresses the update.');
    END IF;
    RETURN after;
END $$;

-- ---- any operation -------------------------------------------------------------------------------
--
-- A record is pending while its own transaction works on it, and no such record can commit. So a pending one that a call
-- sees is its own transaction's, unless it is an attempt of the extension's, which has a number. An open reservation has
-- an endless lease; an effect of run_once() has none.

CREATE FUNCTION idempotency_outcome_of(r idempotency_record) RETURNS idempotency_outcome LANGUAGE sql STABLE AS $$
    SELECT CASE
        WHEN r.state = 'unknown' OR r.state = 'pending' AND r.attempt IS NOT NULL THEN
            ROW(CASE WHEN r.state = 'unknown' THEN r.state WHEN r.lease_until > clock_timestamp() THEN 'in_progress' ELSE 'expired' END,
                false, NULL, NULL, NULL, NULL, NULL, NULL, r.created_at, NULL, NULL)::idempotency_outcome
        WHEN r.state = 'pending' THEN ROW('acquired', false, NULL, NULL, NULL, NULL, NULL, NULL, r.created_at, NULL, NULL)::idempotency_outcome
        ELSE ROW(r.state, true, r.response, r.http_status, r.sqlstate, r.message, r.detail, r.hint, r.created_at, r.completed_at, NULL)::idempotency_outcome END
$$;

CREATE FUNCTION idempotency_reserve(scope text, operation text, request_key text, request jsonb, wait_timeout interval, is_effect boolean)
RETURNS idempotency_outcome LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
DECLARE r pg_catalog.record; won_at pg_catalog.timestamptz; bound bigint;
BEGIN
    IF (octet_length(scope) BETWEEN 1 AND 255 AND octet_length(operation) <= 255 AND octet_length(request_key) BETWEEN 1 AND 255
        AND ltrim(scope, E' \t\n\f\r') <> '' AND operation ~ '^[a-z0-9][a-z0-9_.-]*:v[0-9]+$') IS NOT TRUE THEN
        PERFORM idempotency_check_identity(scope, operation, request_key);
    END IF;
    IF operation IN ('debit:v1', 'consume:v1', 'accept:v1') THEN
        PERFORM idempotency_invalid('operation is a built-in one', 'Call debit_once(), consume_once() or accept_message(), or name an operation of your own.');
    ELSIF request IS NULL THEN
        PERFORM idempotency_check_name('request', NULL);
    END IF;
    IF wait_timeout IS NOT NULL OR current_setting('idempotency.wait_timeout', true) <> '' THEN
        bound := idempotency_bound(wait_timeout);
    END IF;
    FOR round IN 1..100 LOOP
        SELECT *, idempotency_outcome_of(i) AS outcome INTO r FROM idempotency_record AS i WHERE i.scope = $1 AND i.operation = $2 AND i.request_key = $3;
        IF FOUND THEN
            IF r.state IN ('abandoned', 'gone') THEN
                PERFORM idempotency_check_state(r.state);
            ELSIF r.comparison IS NOT NULL THEN
                RAISE EXCEPTION USING ERRCODE = '0A000', MESSAGE = 'the record was written under a contract, which only extension "idempotency" knows';
            ELSIF r.state = 'pending' AND r.attempt IS NULL AND r.lease_until IS NULL THEN
                PERFORM idempotency_check_state('own');
            ELSIF r.request IS DISTINCT FROM request THEN
                PERFORM idempotency_mismatch(idempotency_differences(r.request, request));
            ELSIF r.state = 'unknown' OR r.attempt IS NOT NULL AND r.state = 'pending' THEN
                PERFORM idempotency_check_state('attempt');
            ELSIF r.state = 'pending' AND is_effect THEN
                PERFORM idempotency_check_state('own');
            END IF;
            RETURN r.outcome;
        END IF;
        IF pg_column_size(request) > 16777216 THEN
            PERFORM idempotency_check_body('request', request);
        END IF;
        -- Checked at the end, whatever the caller has set for his own constraints.
        SET CONSTRAINTS idempotency_record_finished DEFERRED;
        won_at := idempotency_insert(bound, $1, $2, $3, $4, lease_until => CASE WHEN NOT is_effect THEN 'infinity'::timestamptz END);
        IF won_at IS NOT NULL THEN
            IF is_effect THEN
                PERFORM set_config('idempotency_sql.effects', idempotency_effects() || idempotency_effect(won_at, $1, $2, $3), true);
            ELSE
                PERFORM set_config('idempotency_sql.reservations', (idempotency_reservations() + 1)::text, true);
            END IF;
            RETURN ROW('acquired', false, NULL, NULL, NULL, NULL, NULL, NULL, won_at, NULL, NULL)::idempotency_outcome;
        END IF;
    END LOOP;
    PERFORM idempotency_check_state('lost');
END $$;

CREATE FUNCTION idempotency_finish(scope text, operation text, request_key text, state text, response jsonb, http_status integer, is_effect boolean)
RETURNS idempotency_outcome LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
DECLARE r pg_catalog.record;
BEGIN
    IF NOT is_effect THEN
        PERFORM idempotency_check_identity(scope, operation, request_key);
    END IF;
    IF response IS NULL THEN
        PERFORM idempotency_check_name('response', NULL);
    ELSIF is_effect AND jsonb_typeof(response) = 'object' AND response ? '$http_status' THEN
        IF jsonb_typeof(response -> '$http_status') <> 'number' OR response ->> '$http_status' !~ '^-?\d{1,9}$' THEN
            PERFORM idempotency_invalid('member $http_status of a reply must be an integer', 'Return it as in {"$http_status": 201}.');
        END IF;
        http_status := response ->> '$http_status';
        response := response - '$http_status';
    END IF;
    IF (http_status BETWEEN 100 AND 599 AND pg_column_size(response) <= 16777216) IS NOT TRUE THEN
        PERFORM idempotency_check_status(http_status), idempotency_check_body('response', response);
    END IF;
    UPDATE idempotency_record AS i SET state = CASE $4 WHEN 'refused' THEN $4 ELSE 'completed' END, response = $5, http_status = $6,
           completed_at = clock_timestamp(), lease_until = NULL
     WHERE i.scope = $1 AND i.operation = $2 AND i.request_key = $3 AND i.state = 'pending' AND i.attempt IS NULL AND (is_effect OR i.lease_until = 'infinity')
    RETURNING * INTO r;
    IF FOUND THEN
        IF is_effect THEN
            -- Without the last line: effects end in the reverse order.
            PERFORM set_config('idempotency_sql.effects', regexp_replace(idempotency_effects(), '[^\n]*\n$', ''), true);
        ELSE
            PERFORM set_config('idempotency_sql.reservations', (idempotency_reservations() - 1)::text, true);
        END IF;
        RETURN ROW(r.state, false, r.response, r.http_status, NULL, NULL, NULL, NULL, r.created_at, r.completed_at, NULL)::idempotency_outcome;
    END IF;
    SELECT *, idempotency_outcome_of(i) AS outcome INTO r FROM idempotency_record AS i WHERE i.scope = $1 AND i.operation = $2 AND i.request_key = $3;
    IF r.state = 'pending' AND r.attempt IS NULL AND (r.lease_until IS NULL) = is_effect OR NOT FOUND AND is_effect THEN
        PERFORM idempotency_wrong_state('The record is not there to be finished.',
            'Look for a trigger, a rule or a row security policy that suppresses the update.');
    ELSIF r.state IN ('completed', 'refused') AND r.completed_at >= now() AND idempotency_is_own(scope, operation, request_key) THEN
        IF (r.state, r.response, r.http_status) = ($4, $5, $6) THEN
            RETURN r.outcome;
        END IF;
        PERFORM idempotency_wrong_state('This transaction has already finished it, with another response or status.', 'Finish a reservation once.');
    END IF;
    PERFORM idempotency_wrong_state('This transaction has not reserved it.',
        'Call reserve_request() first, in the same transaction, and finish the request only if its state is acquired.');
END $$;

-- Whether this transaction wrote the record: it is visible, and its writer still runs. xmin has the last 32 bits of the writer's id.
CREATE FUNCTION idempotency_is_own(scope text, operation text, request_key text) RETURNS boolean LANGUAGE sql AS $$
    SELECT pg_xact_status((t.id + (i.xmin::text::bigint - t.id % 4294967296 + 6442450944) % 4294967296 - 2147483648)::text::xid8) = 'in progress'
      FROM idempotency_record AS i, (SELECT pg_current_xact_id()::text::bigint) AS t (id)
     WHERE i.scope = $1 AND i.operation = $2 AND i.request_key = $3
$$;

-- How many reservations of this transaction are open.
CREATE FUNCTION idempotency_reservations() RETURNS integer LANGUAGE sql STABLE AS $$
    SELECT coalesce(nullif(current_setting('idempotency_sql.reservations', true), ''), '0')::integer
$$;

-- Nothing that is pending can commit, whichever function left it.
CREATE FUNCTION idempotency_require_finished() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
BEGIN
    IF EXISTS (SELECT FROM idempotency_record AS i WHERE i.scope = NEW.scope AND i.operation = NEW.operation
                  AND i.request_key = NEW.request_key AND i.state = 'pending' AND i.attempt IS NULL) OR idempotency_reservations() > 0 THEN
        PERFORM idempotency_fail('55000', 'idempotency_unfinished', 'unfinished idempotency reservation',
            'Call complete_request() or refuse_request() for each before the transaction ends, or roll it back.',
            format(' Reservations that are neither completed nor refused: %s.', greatest(idempotency_reservations(), 1)));
    END IF;
    RETURN NULL;
END $$;
CREATE CONSTRAINT TRIGGER idempotency_record_finished AFTER INSERT ON idempotency_record
    DEFERRABLE INITIALLY DEFERRED FOR EACH ROW WHEN (NEW.state = 'pending' AND NEW.attempt IS NULL)
    EXECUTE FUNCTION idempotency_require_finished();

CREATE FUNCTION reserve_request(scope text, operation text, request_key text, request jsonb, wait_timeout interval DEFAULT NULL)
RETURNS idempotency_outcome LANGUAGE sql SECURITY DEFINER SET search_path FROM CURRENT AS $$
    SELECT idempotency_reserve(scope, operation, request_key, request, wait_timeout, false)
$$;

CREATE FUNCTION complete_request(scope text, operation text, request_key text, response jsonb, http_status integer DEFAULT 200)
RETURNS idempotency_outcome LANGUAGE sql SECURITY DEFINER SET search_path FROM CURRENT AS $$
    SELECT idempotency_finish(scope, operation, request_key, 'completed', response, http_status, false)
$$;

CREATE FUNCTION refuse_request(scope text, operation text, request_key text, response jsonb, http_status integer DEFAULT 422)
RETURNS idempotency_outcome LANGUAGE sql SECURITY DEFINER SET search_path FROM CURRENT AS $$
    SELECT idempotency_finish(scope, operation, request_key, 'refused', response, http_status, false)
$$;

CREATE FUNCTION complete_request(response jsonb, http_status integer DEFAULT 200)
RETURNS idempotency_outcome LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
DECLARE n integer := idempotency_reservations(); r pg_catalog.record;
BEGIN
    IF n = 1 THEN
        SELECT * INTO r FROM idempotency_record AS i WHERE i.lease_until = 'infinity' AND i.state = 'pending' AND i.attempt IS NULL
         ORDER BY i.created_at DESC LIMIT 1;
        IF NOT FOUND THEN
            PERFORM idempotency_wrong_state('The record is not there to be finished.', 'Roll the transaction back: the record was deleted.');
        END IF;
        RETURN idempotency_finish(r.scope, r.operation, r.request_key, 'completed', response, http_status, false);
    END IF;
    PERFORM idempotency_wrong_state(CASE n WHEN 0 THEN 'No reservation of this transaction is open.'
        ELSE 'Several reservations of this transaction are open.' END, 'Pass scope, operation and request key.');
END $$;

-- The latest of the reservations that are open and the effects that run.
CREATE FUNCTION current_request() RETURNS TABLE (scope text, operation text, request_key text, attempt integer)
LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT ROWS 1 AS $$
#variable_conflict use_column
DECLARE
    effect pg_catalog.text[] := regexp_match(idempotency_effects(), '([^ \n]*) ([^\n]*)\n$');
    r pg_catalog.record;
BEGIN
    SELECT * INTO r FROM idempotency_record AS i WHERE idempotency_reservations() > 0 AND i.lease_until = 'infinity' AND i.state = 'pending' AND i.attempt IS NULL
     ORDER BY i.created_at DESC LIMIT 1;
    IF r.created_at IS NOT NULL AND (effect IS NULL OR EXTRACT(epoch FROM r.created_at) > effect[1]::numeric) THEN
        RETURN QUERY SELECT r.scope, r.operation, r.request_key, NULL::integer;
    ELSIF effect IS NOT NULL THEN
        RETURN QUERY SELECT effect[2]::jsonb ->> 0, effect[2]::jsonb ->> 1, effect[2]::jsonb ->> 2, NULL::integer;
    END IF;
END $$;

CREATE FUNCTION find_request(scope text, operation text, request_key text) RETURNS SETOF idempotency_outcome
LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT ROWS 1 AS $$
#variable_conflict use_column
BEGIN
    PERFORM idempotency_check_identity(scope, operation, request_key);
    CASE $2
    WHEN 'debit:v1' THEN
        RETURN QUERY SELECT CASE WHEN d.request <> 'null' THEN 'completed' WHEN d.response = 'null' THEN 'abandoned' ELSE 'gone' END, true,
                CASE WHEN d.request <> 'null' THEN d.response END, CASE WHEN d.request <> 'null' THEN 200 END,
                NULL::text, NULL::text, NULL::text, NULL::text, d.created_at, d.created_at, NULL::timestamptz
           FROM request_result AS d WHERE d.account_id = $1::bigint AND d.operation = $2 AND d.request_key = $3;
    WHEN 'consume:v1' THEN
        RETURN QUERY SELECT CASE WHEN p.amount = 0 THEN 'gone' ELSE 'completed' END, true, NULL::jsonb, NULL::integer,
                NULL::text, NULL::text, NULL::text, NULL::text, p.processed_at, p.processed_at, NULL::timestamptz
           FROM processed_message AS p WHERE p.subscriber = $1 AND p.message_id = $3::uuid;
    WHEN 'accept:v1' THEN
        RETURN QUERY SELECT idempotency_accepted_state(a), true, NULL::jsonb, NULL::integer,
                NULL::text, NULL::text, NULL::text, NULL::text, a.accepted_at, a.accepted_at, NULL::timestamptz
           FROM accepted_message AS a WHERE a.subscriber = $1 AND a.message_id = $3;
    ELSE
        RETURN QUERY SELECT (idempotency_outcome_of(i)).* FROM idempotency_record AS i
          WHERE i.scope = $1 AND i.operation = $2 AND i.request_key = $3;
    END CASE;
END $$;

CREATE FUNCTION abandon_request(scope text, operation text, request_key text, wait_timeout interval DEFAULT NULL) RETURNS idempotency_outcome
LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
DECLARE
    o pg_catalog.record; abandoned_at pg_catalog.timestamptz;
    bound bigint := idempotency_bound(wait_timeout); any_account bigint;
BEGIN
    PERFORM idempotency_check_identity(scope, operation, request_key);
    -- The client acts on the answer, which must not be lost.
    IF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = on;
    END IF;
    FOR round IN 1..100 LOOP
        SELECT * INTO o FROM find_request($1, $2, $3);
        IF FOUND THEN
            IF o.state = 'in_progress' THEN
                PERFORM idempotency_check_state('attempt');
            ELSIF o.state = 'acquired' OR strpos(idempotency_effects(), ' ' || jsonb_build_array($1, $2, $3)::text || E'\n') > 0 THEN
                PERFORM idempotency_wrong_state('This transaction holds the key.', 'Roll the transaction back instead.');
            ELSIF o.state = 'expired' THEN
                o.state := 'unknown';
            END IF;
            RETURN o;
        ELSIF $2 = 'consume:v1' THEN
            -- A delivery that is under way is waited for by taking its place, which is given back at once.
            SELECT a.account_id INTO any_account FROM account AS a LIMIT 1;
            BEGIN
                abandoned_at := idempotency_insert(bound, $1, $2, $3, NULL, account_id => any_account, amount => 0);
                IF abandoned_at IS NOT NULL OR any_account IS NULL THEN
                    RAISE SQLSTATE 'IDM01';
                END IF;
            EXCEPTION WHEN SQLSTATE 'IDM01' OR not_null_violation THEN
                PERFORM idempotency_invalid('a message of consume:v1 cannot be abandoned',
                    'Its record needs the account, which only the delivery names. Stop the delivery, or check with find_request() whether the message was applied.');
            END;
            CONTINUE;
        ELSIF $2 = 'debit:v1' AND NOT EXISTS (SELECT FROM account AS a WHERE a.account_id = $1::bigint) THEN
            PERFORM idempotency_no_account('request_result', $1::bigint);
        END IF;
        abandoned_at := idempotency_insert(bound, $1, $2, $3, CASE WHEN $2 IN ('debit:v1', 'accept:v1') THEN 'null'::jsonb END, 'null', 'abandoned');
        IF abandoned_at IS NOT NULL THEN
            RETURN ROW('abandoned', false, NULL, NULL, NULL, NULL, NULL, NULL, abandoned_at, abandoned_at, NULL)::idempotency_outcome;
        END IF;
    END LOOP;
    PERFORM idempotency_check_state('lost');
END $$;

-- The two that run a caller's code: with the caller's rights and search path, so that every name in them has its schema.
DO $do$ BEGIN
EXECUTE replace($sql$
CREATE FUNCTION run_once(scope text, operation text, request_key text, request jsonb, effect regprocedure,
    http_status integer DEFAULT 200, wait_timeout interval DEFAULT NULL) RETURNS idempotency_outcome LANGUAGE plpgsql AS $$
DECLARE
    outcome @schema@.idempotency_outcome;
    reply pg_catalog.jsonb;
    is_right pg_catalog.bool;
BEGIN
    IF (effect IS NOT NULL AND http_status OPERATOR(pg_catalog.>=) 100 AND http_status OPERATOR(pg_catalog.<=) 599) IS NOT TRUE THEN
        PERFORM @schema@.idempotency_check_name('effect', CASE WHEN effect IS NOT NULL THEN '-' END), @schema@.idempotency_check_status(http_status);
    END IF;
    outcome := @schema@.idempotency_reserve(scope, operation, request_key, request, wait_timeout, true);
    IF outcome.state OPERATOR(pg_catalog.<>) 'acquired' THEN
        RETURN outcome;
    END IF;
    SELECT p.prokind OPERATOR(pg_catalog.=) 'f' AND NOT p.proretset AND p.prorettype OPERATOR(pg_catalog.=) 'pg_catalog.jsonb'::pg_catalog.regtype
           AND p.proargtypes OPERATOR(pg_catalog.=) '3802'::pg_catalog.oidvector INTO is_right FROM pg_catalog.pg_proc AS p WHERE p.oid OPERATOR(pg_catalog.=) effect;
    IF is_right IS NULL THEN
        PERFORM @schema@.idempotency_fail('42883', 'idempotency_invalid_argument', 'effect does not exist',
            'Name an existing function, as in ''place_order(jsonb)''. A statement that names it in its text must be prepared again; one that takes it as a parameter, as in $1::regprocedure, need not.',
            ' It was dropped, or created again, since the statement was prepared.');
    ELSIF NOT is_right THEN
        PERFORM @schema@.idempotency_invalid('effect must be a function of one jsonb argument that returns jsonb',
            'It must not return a set, and must be neither an aggregate, a window function nor a procedure.');
    END IF;
    EXECUTE pg_catalog.format('SELECT %s($1)', effect::pg_catalog.regproc) INTO reply USING request;
    RETURN @schema@.idempotency_finish(scope, operation, request_key, 'completed', COALESCE(reply, 'null'), http_status, true);
END $$;

CREATE FUNCTION run_sql_once(scope text, operation text, request_key text, request jsonb, command text,
    http_status integer DEFAULT 200, wait_timeout interval DEFAULT NULL) RETURNS idempotency_outcome LANGUAGE plpgsql AS $$
DECLARE
    outcome @schema@.idempotency_outcome;
    r record;
    reply pg_catalog.jsonb;
    answers_rows pg_catalog.bool := true;
BEGIN
    IF (command IS NOT NULL AND http_status OPERATOR(pg_catalog.>=) 100 AND http_status OPERATOR(pg_catalog.<=) 599) IS NOT TRUE THEN
        PERFORM @schema@.idempotency_check_name('command', CASE WHEN command IS NOT NULL THEN '-' END), @schema@.idempotency_check_status(http_status);
    END IF;
    outcome := @schema@.idempotency_reserve(scope, operation, request_key, request, wait_timeout, true);
    IF outcome.state OPERATOR(pg_catalog.<>) 'acquired' THEN
        RETURN outcome;
    END IF;
    BEGIN
        FOR r IN EXECUTE command USING request LOOP
            -- The first column, whatever it is called.
            SELECT j.value INTO reply FROM pg_catalog.json_each(pg_catalog.row_to_json(r)) WITH ORDINALITY AS j (key, value, n) ORDER BY n LIMIT 1;
        END LOOP;
    EXCEPTION WHEN invalid_cursor_definition THEN
        -- The server refuses it before anything has run: it answers no rows, or is not one statement.
        answers_rows := false;
    END;
    IF NOT answers_rows THEN
        PERFORM @schema@.idempotency_check_command(command);
        EXECUTE command USING request;
    END IF;
    RETURN @schema@.idempotency_finish(scope, operation, request_key, 'completed', COALESCE(reply, 'null'), http_status, true);
END $$;
$sql$, '@schema@', quote_ident(current_schema()));
END $do$;

-- Refuses a command that is not one statement, or ends the transaction. By its text: the server's messages are translated.
CREATE FUNCTION idempotency_check_command(command text) RETURNS void LANGUAGE plpgsql SET search_path FROM CURRENT AS $fn$
DECLARE
    bare text := regexp_replace(command, $x$--[^\n]*|/\*([^*]|\*+[^*/])*\*+/|[eE]'([^'\\]|\\.)*'|'[^']*'|"[^"]*"|\$([[:alpha:]_]*)\$[^$]*\$\3\$$x$, ' ', 'g');
    n integer := (SELECT count(*) FROM regexp_split_to_table(bare, ';') AS part WHERE part ~ '\S');
BEGIN
    IF n <> 1 THEN
        PERFORM idempotency_invalid(format('command must be one statement, not %s', n), 'Put several statements into a function, and call that with run_once().');
    ELSIF bare ~* '^\s*(begin|start|commit|end|rollback|abort|savepoint|release|prepare\s+transaction|copy)\M' THEN
        PERFORM idempotency_invalid('command must not be a transaction command or COPY', 'Use a statement such as INSERT, UPDATE, DELETE, MERGE, SELECT or CALL.');
    END IF;
END $fn$;

-- ---- messages ------------------------------------------------------------------------------------

CREATE FUNCTION idempotency_accepted_state(a accepted_message) RETURNS text LANGUAGE sql IMMUTABLE AS $$
    SELECT CASE WHEN a.comparison IS DISTINCT FROM 'null' THEN 'completed' WHEN a.message IS NULL THEN 'abandoned' ELSE 'gone' END
$$;

-- Accepts of these messages those that are new, in one order for all batches: their ids.
CREATE FUNCTION idempotency_accept(subscriber text, ids text[], bodies jsonb[], new_ones text[]) RETURNS text[] LANGUAGE plpgsql AS $$
#variable_conflict use_column
DECLARE won text[];
BEGIN
    WITH new AS (
        INSERT INTO accepted_message AS a (subscriber, message_id, message)
        SELECT $1, f.id, f.message
          FROM (SELECT DISTINCT ON (m.id COLLATE "C") m.id, m.message FROM unnest(ids, bodies) WITH ORDINALITY AS m (id, message, i)
                 WHERE m.id IN (SELECT unnest(new_ones)) ORDER BY m.id COLLATE "C", m.i) AS f
        ON CONFLICT ON CONSTRAINT accepted_message_pkey DO NOTHING RETURNING message_id)
    SELECT ARRAY(SELECT message_id FROM new) INTO won;
    RETURN won;
END $$;

CREATE FUNCTION accept_messages(subscriber text, message_ids text[], messages jsonb[] DEFAULT NULL, wait_timeout interval DEFAULT NULL)
RETURNS SETOF idempotency_acceptance LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT
SET plan_cache_mode = force_custom_plan ROWS 100 AS $$
#variable_conflict use_column
DECLARE
    won pg_catalog.text[] := '{}'; more pg_catalog.text[];
    bound bigint; usual pg_catalog.text := current_setting('lock_timeout');
    n integer := cardinality(message_ids);
BEGIN
    PERFORM idempotency_check_name('subscriber', subscriber);
    IF message_ids IS NULL THEN
        PERFORM idempotency_check_name('message_ids', NULL);
    ELSIF array_ndims(message_ids) > 1 OR array_ndims(messages) > 1 THEN
        PERFORM idempotency_invalid(CASE WHEN array_ndims(message_ids) > 1 THEN format('message_ids must have one dimension, not %s', array_ndims(message_ids))
            ELSE format('messages must have one dimension, not %s', array_ndims(messages)) END, 'Pass a plain list, as in ARRAY[''a'', ''b''].');
    ELSIF n NOT BETWEEN 1 AND 10000 THEN
        PERFORM idempotency_invalid(format('message_ids must have 1 to 10000 elements, not %s', n),
            'Pass a larger batch in several calls, and nothing where there is nothing to accept.');
    ELSIF cardinality(messages) <> n THEN
        PERFORM idempotency_invalid(format('messages must have as many elements as message_ids: %s, not %s', n, cardinality(messages)),
            'Pass a NULL element for a message that has no content, or no array where none has.');
    END IF;
    bound := idempotency_bound(wait_timeout);
    FOR round IN 1..100 LOOP
        -- A redelivery writes nothing. An id that cannot be stored, and a body that is too large, fail by themselves.
        more := ARRAY(SELECT DISTINCT m.id COLLATE "C" FROM unnest(message_ids, messages) AS m (id, message)
                       WHERE octet_length(m.id) BETWEEN 1 AND 255 AND (m.message IS NULL OR pg_column_size(m.message) <= 16777216)
                         AND NOT EXISTS (SELECT FROM accepted_message AS a WHERE a.subscriber = $1 AND a.message_id = m.id));
        EXIT WHEN more = '{}';
        IF bound IS NULL THEN
            won := won || idempotency_accept($1, message_ids, messages, more);
        ELSE
            BEGIN
                PERFORM set_config('lock_timeout', bound::text, true);
                won := won || idempotency_accept($1, message_ids, messages, more);
                PERFORM set_config('lock_timeout', usual, true);
            EXCEPTION WHEN lock_not_available THEN
                PERFORM idempotency_check_state('busy');
            END;
        END IF;
    END LOOP;
    RETURN QUERY
        SELECT m.i, m.id, CASE
               WHEN a.subscriber IS NULL THEN 'failed'
               WHEN idempotency_accepted_state(a) <> 'completed' THEN idempotency_accepted_state(a)
               WHEN a.message IS DISTINCT FROM m.message THEN 'mismatch'
               WHEN row_number() OVER (PARTITION BY m.id COLLATE "C" ORDER BY m.i) > 1 THEN 'duplicate_in_batch'
               WHEN w.id IS NOT NULL THEN 'accepted' ELSE 'duplicate' END
          FROM unnest(message_ids, messages) WITH ORDINALITY AS m (id, message, i)
          LEFT JOIN accepted_message AS a ON a.subscriber = $1 AND a.message_id = m.id
          LEFT JOIN unnest(won) AS w (id) ON w.id = m.id
         ORDER BY m.i;
END $$;

CREATE FUNCTION accept_message(subscriber text, message_id text, message jsonb DEFAULT NULL, wait_timeout interval DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path FROM CURRENT AS $$
DECLARE verdict pg_catalog.text;
BEGIN
    PERFORM idempotency_check_name('subscriber', subscriber), idempotency_check_name('message_id', message_id), idempotency_check_body('message', message);
    SELECT m.verdict INTO verdict FROM accept_messages(subscriber, ARRAY[message_id], ARRAY[message], wait_timeout) AS m;
    IF verdict = 'mismatch' THEN
        PERFORM idempotency_mismatch(CASE WHEN a.message IS NULL OR $3 IS NULL THEN ARRAY['/message'] ELSE idempotency_differences(a.message, $3) END)
           FROM accepted_message AS a WHERE a.subscriber = $1 AND a.message_id = $2;
    ELSE
        PERFORM idempotency_check_state(verdict);
    END IF;
    RETURN verdict = 'accepted';
END $$;

-- ---- rights --------------------------------------------------------------------------------------

-- The functions of this file, or those that callers need: of the internal ones what run_once() and run_sql_once() call. PL/pgSQL
-- looks up the types of variables once a session, by the path of that call: so no caller has others, and definers qualify theirs.
CREATE FUNCTION idempotency_functions(for_callers boolean) RETURNS SETOF regprocedure LANGUAGE sql STABLE SET search_path FROM CURRENT AS $$
    SELECT p.oid FROM pg_proc AS p JOIN pg_class AS c ON c.oid = 'idempotency_record'::regclass AND c.relnamespace = p.pronamespace AND c.relowner = p.proowner
     WHERE p.proname IN ('debit_once', 'debit_request', 'consume_once', 'run_once', 'run_sql_once', 'reserve_request', 'complete_request', 'refuse_request',
                'find_request', 'abandon_request', 'current_request', 'accept_message', 'accept_messages', 'idempotency_reserve', 'idempotency_finish',
                'idempotency_fail', 'idempotency_invalid', 'idempotency_check_name', 'idempotency_check_status', 'idempotency_check_command')
        OR NOT for_callers AND (p.proname = 'grant_idempotency' OR starts_with(p.proname, 'idempotency_'))
$$;

-- Of the extension's grants only that for all scopes: these functions cannot tell safely for whom they are called.
CREATE FUNCTION grant_idempotency(role regrole, access text, scopes text[] DEFAULT NULL, scope_setting text DEFAULT NULL) RETURNS void
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE f regprocedure;
BEGIN
    IF access IS DISTINCT FROM 'use' OR scopes IS DISTINCT FROM '{*}' OR scope_setting IS NOT NULL THEN
        RAISE feature_not_supported USING MESSAGE = 'only access "use" for all scopes can be granted without the extension',
            HINT = 'Call grant_idempotency(role, ''use'', ''{*}''), and grant it to applications that check their callers themselves.';
    END IF;
    FOR f IN SELECT * FROM idempotency_functions(true) LOOP EXECUTE format('GRANT EXECUTE ON FUNCTION %s TO %s', f, role); END LOOP;
END $$;

DO $do$
DECLARE command text;
BEGIN
    -- What the default privileges have given to others, too.
    FOR command IN
        SELECT format('REVOKE ALL ON %s FROM %s', o.name, CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
          FROM (SELECT 'FUNCTION ' || f, p.proowner, coalesce(p.proacl, acldefault('f', p.proowner)) FROM idempotency_functions(false) AS f JOIN pg_proc AS p ON p.oid = f
                UNION ALL SELECT 'TABLE ' || c.oid::regclass, c.relowner, c.relacl FROM pg_class AS c
                 WHERE c.oid = ANY ('{account,request_result,processed_message,idempotency_record,accepted_message}'::regclass[])) AS o (name, owner, acl), aclexplode(o.acl) AS a
         WHERE a.grantee <> o.owner
    LOOP EXECUTE command; END LOOP;
    PERFORM set_config('search_path', current_setting('idempotency_sql.path'), false);
END $do$;
