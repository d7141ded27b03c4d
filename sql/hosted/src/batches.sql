-- The steps that debit_batch() and run_batch() share. An item is a position in their arrays, and its verdict is NULL
-- while its key has no record from another call.
--
-- A batch looks up all keys, groups the items without a verdict by key, and inserts a record for the first item of each
-- key. If concurrent calls have taken some of those keys first, it looks them up again. Should such a record have been
-- deleted by then, the batch fails with 40001, because a second insert would break the order of its locks.
--
-- An UPDATE of a batch finds its rows in a subquery, and joins them by ctid. With a join on the key, a plan that was
-- cached while the table was empty would read the whole table.

-- Checks an array that must have one element for each of the expected keys.
CREATE FUNCTION @extschema@.idempotency_check_items(argument text, elements anyarray, expected int4) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM idempotency_check_batch(argument, elements);
    IF cardinality(elements) <> expected THEN
        PERFORM idempotency_error('item_count', argument, expected::text, cardinality(elements)::text);
    END IF;
END $$;

-- Groups the items without a verdict by key. new lists the first item of each key. For any later item with the same
-- key, firsts has that first item.
CREATE FUNCTION @extschema@.idempotency_group_items(
    scopes anyarray, request_keys text[], verdicts text[], OUT new int4[], OUT firsts int4[]
)
LANGUAGE plpgsql AS $$
DECLARE
    repeats int4[];
    their_firsts int4[];
BEGIN
    SELECT array_agg(i.item) FILTER (WHERE i.item = i.first),
           array_agg(i.item) FILTER (WHERE i.item <> i.first), array_agg(i.first) FILTER (WHERE i.item <> i.first)
      INTO new, repeats, their_firsts
      FROM (SELECT u.item, first_value(u.item) OVER (PARTITION BY u.scope, u.key COLLATE "C" ORDER BY u.item
                                                     ROWS UNBOUNDED PRECEDING) AS first
              FROM unnest(scopes, request_keys, verdicts) WITH ORDINALITY AS u (scope, key, verdict, item)
             WHERE u.verdict IS NULL) AS i;
    IF repeats IS NOT NULL THEN
        firsts := array_fill(NULL::int4, ARRAY[cardinality(verdicts)]);
        FOR n IN 1..cardinality(repeats) LOOP
            firsts[repeats[n]] := their_firsts[n];
        END LOOP;
    END IF;
END $$;

-- Inserts the records of the listed items in the order of their keys, so that two batches cannot deadlock, and returns
-- the items whose keys were taken. bound limits the wait for a key, as in idempotency_insert_within().
--
-- A request needs scopes and requests, and its record is pending. A debit needs the last three arrays; see
-- idempotency_apply_debits() for after.
CREATE FUNCTION @extschema@.idempotency_insert_items(
    bound int4, items int4[], operation text, request_keys text[], scopes text[] DEFAULT NULL,
    requests jsonb[] DEFAULT NULL, account_ids int8[] DEFAULT NULL, amounts int8[] DEFAULT NULL,
    after int8[] DEFAULT NULL, OUT taken int4[]
)
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    table_name text := CASE operation WHEN 'debit:v1' THEN 'request_result' ELSE 'idempotency_record' END;
    caller_timeout text := current_setting('lock_timeout');
    started_at timestamptz := clock_timestamp();
    is_limited bool;
    context text;
    unused text;
BEGIN
    WHILE bound IS NOT NULL LOOP
        BEGIN
            is_limited := idempotency_limit_wait(bound, caller_timeout);
            taken := idempotency_insert_items(NULL, items, operation, request_keys, scopes, requests, account_ids,
                                              amounts, after);
            unused := set_config('lock_timeout', caller_timeout, true);
            RETURN;
        EXCEPTION WHEN lock_not_available THEN
            GET STACKED DIAGNOSTICS context = PG_EXCEPTION_CONTEXT;
            bound := CASE WHEN is_limited THEN idempotency_next_bound(bound, started_at, context, table_name) END;
            IF bound IS NULL THEN
                RAISE;
            END IF;
        END;
    END LOOP;
    -- IS FALSE keeps each IN from becoming a join, which could compare every item with every new row.
    IF operation = 'debit:v1' THEN
        WITH new AS (
            INSERT INTO @extschema@.request_result AS r (account_id, operation, request_key, request, response)
            SELECT account_ids[item], operation, request_keys[item],
                   @extschema@.idempotency_debit_request(amounts[item], after[item]),
                   @extschema@.idempotency_debit_response(amounts[item], after[item])
              FROM (SELECT * FROM unnest(items) AS item ORDER BY account_ids[item], request_keys[item] COLLATE "C") AS i
                ON CONFLICT ((r.account_id), (r.operation), (r.request_key)) DO NOTHING
            RETURNING r.account_id, r.request_key)
        SELECT CASE WHEN count(*) = cardinality(items) THEN '{}'
                    ELSE ARRAY(SELECT item FROM unnest(items) AS item
                                WHERE ((account_ids[item], request_keys[item]) IN (TABLE new)) IS FALSE) END
          INTO taken FROM new;
        unused := idempotency_check_triggers('request_result');
    ELSE
        WITH new AS (
            INSERT INTO @extschema@.idempotency_record AS r (scope, operation, request_key, request)
            SELECT scopes[item], operation, request_keys[item], requests[item]
              FROM (SELECT * FROM unnest(items) AS item
                     ORDER BY scopes[item] COLLATE "C", request_keys[item] COLLATE "C") AS i
                ON CONFLICT ((r.scope), (r.operation), (r.request_key)) DO NOTHING
            RETURNING r.scope, r.request_key)
        SELECT CASE WHEN count(*) = cardinality(items) THEN '{}'
                    ELSE ARRAY(SELECT item FROM unnest(items) AS item
                                WHERE ((scopes[item], request_keys[item]) IN (TABLE new)) IS FALSE) END
          INTO taken FROM new;
        unused := idempotency_check_triggers('idempotency_record');
    END IF;
END $$;
