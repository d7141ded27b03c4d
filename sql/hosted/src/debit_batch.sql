-- debit_batch(). Like debit_once(), it inserts its records with predicted results, then locks the accounts, and
-- corrects the records if a balance has changed. Unlike the extension, SQL cannot insert a key without waiting for its
-- holder, so locking the accounts first could deadlock with a single call.

-- Applies the listed items to the balances of the accounts ids, which are sorted and have items. after has the balance
-- after each item, -1 for a refusal, and NULL for an item that is not listed or whose account is not.
CREATE FUNCTION @extschema@.idempotency_apply_debits(
    items int4[], account_ids int8[], amounts int8[], ids int8[], INOUT balances int8[], OUT after int8[]
)
LANGUAGE plpgsql AS $$
DECLARE
    item int4;
    account int4 := 1;
BEGIN
    after := array_fill(NULL::int8, ARRAY[cardinality(amounts)]);
    FOREACH item IN ARRAY ARRAY(SELECT i FROM unnest(items) AS i ORDER BY account_ids[i], i) LOOP
        IF ids[account] < account_ids[item] THEN
            account := account + 1;
        END IF;
        IF ids[account] = account_ids[item] AND amounts[item] <= balances[account] THEN
            balances[account] := balances[account] - amounts[item];
            after[item] := balances[account];
        ELSIF ids[account] = account_ids[item] THEN
            after[item] := -1;
        END IF;
    END LOOP;
END $$;

-- The columns request and response of an item's record; see idempotency_debit_state().
CREATE FUNCTION @extschema@.idempotency_debit_request(amount int8, after int8) RETURNS jsonb
LANGUAGE sql STABLE
RETURN CASE WHEN after < 0 THEN 'null' ELSE jsonb_build_object('amount', amount) END;

CREATE FUNCTION @extschema@.idempotency_debit_response(amount int8, after int8) RETURNS jsonb
LANGUAGE sql STABLE
RETURN CASE WHEN after < 0 THEN jsonb_build_object('amount', amount) ELSE jsonb_build_object('balance', after) END;

-- Performs the listed items, whose records this call has inserted, and returns the balance after each. The results in
-- the records are right if the accounts still have the balances expected. Then rest and after are those of
-- idempotency_apply_debits().
CREATE FUNCTION @extschema@.idempotency_perform_debits(
    items int4[], account_ids int8[], request_keys text[], amounts int8[], expected int8[], rest int8[],
    INOUT after int8[]
)
LANGUAGE plpgsql AS $$
#variable_conflict use_variable
DECLARE
    ids int8[];
    balances int8[];
    is_written bool;
    unused text;
BEGIN
    SELECT array_agg(a.account_id), array_agg(a.balance) INTO ids, balances
      FROM (SELECT a.account_id, a.balance FROM account AS a
             WHERE a.account_id = ANY (ARRAY(SELECT account_ids[item] FROM unnest(items) AS item))
             ORDER BY a.account_id FOR NO KEY UPDATE) AS a;
    IF (balances = expected) IS NOT TRUE THEN
        SELECT * INTO rest, after FROM idempotency_apply_debits(items, account_ids, amounts, ids, balances);
        IF cardinality(array_remove(after, NULL)) < cardinality(items) THEN
            -- A policy lets the owner read an account, but not update it.
            PERFORM idempotency_error('balance_unchanged');
        END IF;
        WITH wrong AS MATERIALIZED (
            SELECT item, r.tableoid AS relation, r.ctid AS tid, n.response
              FROM unnest(items) AS item,
                   LATERAL (SELECT idempotency_debit_response(amounts[item], after[item]) OFFSET 0) AS n (response),
                   LATERAL (SELECT r.tableoid, r.ctid FROM request_result AS r
                             WHERE r.account_id = account_ids[item] AND r.operation = 'debit:v1'
                               AND r.request_key = request_keys[item] AND r.response <> n.response OFFSET 0) AS r
        ), corrected AS (
            UPDATE request_result AS r
               SET request = idempotency_debit_request(amounts[w.item], after[w.item]), response = w.response
              FROM wrong AS w WHERE r.ctid = w.tid AND r.tableoid = w.relation RETURNING 1)
        SELECT count(*) = (SELECT count(*) FROM wrong) INTO is_written FROM corrected;
        IF NOT is_written THEN
            PERFORM idempotency_error('record_missing');
        END IF;
    END IF;
    WITH due AS MATERIALIZED (
        SELECT u.id, u.balance - u.rest AS total FROM unnest(ids, balances, rest) AS u (id, balance, rest)
         WHERE u.rest < u.balance
    ), updated AS (
        UPDATE account AS a SET balance = a.balance - d.total
          FROM due AS d,
               LATERAL (SELECT f.tableoid, f.ctid FROM account AS f WHERE f.account_id = d.id OFFSET 0) AS f (rel, tid)
         WHERE a.ctid = f.tid AND a.tableoid = f.rel RETURNING 1)
    SELECT count(*) = (SELECT count(*) FROM due) INTO is_written FROM updated;
    IF NOT is_written THEN
        PERFORM idempotency_error('balance_unchanged');
    END IF;
    unused := idempotency_check_triggers('account');
END $$;

CREATE FUNCTION @extschema@.debit_batch(account_ids int8[], request_keys text[], amounts int8[])
RETURNS SETOF @extschema@.idempotency_item
LANGUAGE plpgsql COST 1000 ROWS 100 @as_owner@ SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_variable
DECLARE
    wait_ms integer;
    hidden bigint[];
    -- These have one element for each item. The verdict no_account is reported as failed.
    verdicts pg_catalog.text[];
    responses pg_catalog.jsonb[];
    firsts integer[];
    after bigint[];
    -- These list items.
    new integer[];
    taken integer[];
    -- The new items' accounts, with their balances before and after the batch.
    ids bigint[];
    balances bigint[];
    rest bigint[];
    unused pg_catalog.text;
BEGIN
    PERFORM idempotency_check_batch('request_keys', request_keys),
            idempotency_check_items('account_ids', account_ids, cardinality(request_keys)),
            idempotency_check_items('amounts', amounts, cardinality(request_keys));
    -- A slice starts at 1.
    account_ids := account_ids[:];
    request_keys := request_keys[:];
    amounts := amounts[:];
    IF idempotency_may_have_policies('account') THEN
        hidden := ARRAY(SELECT a.id FROM (SELECT DISTINCT unnest(account_ids)) AS a (id)
                         WHERE idempotency_check_policies(a.id));
    END IF;
    IF idempotency_local('effects') <> '' THEN
        PERFORM idempotency_error('own_effect') FROM unnest(account_ids, request_keys) AS u (id, key)
          WHERE idempotency_is_running(u.id::text, 'debit:v1', u.key);
    END IF;
    wait_ms := idempotency_bound(NULL, (SELECT c.wait_timeout FROM operation_contract AS c
                                         WHERE c.operation = 'debit:v1'));
    LOOP
        SELECT array_agg(CASE WHEN u.verdict IS NOT NULL THEN u.verdict
                              WHEN (idempotency_is_name(u.key) AND u.amount > 0 AND u.id IS NOT NULL) IS NOT TRUE
                              THEN 'failed'
                              WHEN u.id IN (SELECT unnest(hidden)) THEN 'no_account'
                              WHEN r.state IS NULL OR r.state IN ('abandoned', 'gone') THEN r.state
                              WHEN CASE r.state WHEN 'refused' THEN r.response ELSE r.request END
                                   <> jsonb_build_object('amount', u.amount) THEN 'mismatch'
                              WHEN r.state = 'pending' THEN idempotency_error('own_effect')
                              ELSE r.state END),
               array_agg(COALESCE(u.response, r.response))
          INTO verdicts, responses
          FROM unnest(account_ids, request_keys, amounts, verdicts, responses)
               WITH ORDINALITY AS u (id, key, amount, verdict, response, item)
          LEFT JOIN LATERAL (SELECT @extschema@.idempotency_debit_state(r.request, r.response) AS state, r.request,
                                    r.response
                               FROM request_result AS r
                              WHERE r.account_id = u.id AND r.operation = 'debit:v1' AND r.request_key = u.key
                                AND (taken IS NULL OR COALESCE(firsts[u.item], u.item) IN (SELECT unnest(taken)))
                             OFFSET 0) AS r ON true;
        EXIT WHEN taken IS NOT NULL OR array_position(verdicts, NULL) IS NULL;
        SELECT * INTO new, firsts FROM idempotency_group_items(account_ids, request_keys, verdicts);
        SELECT array_agg(a.account_id), array_agg(a.balance) INTO ids, balances
          FROM (SELECT a.account_id, a.balance FROM account AS a
                 WHERE a.account_id = ANY (ARRAY(SELECT account_ids[item] FROM unnest(new) AS item))
                 ORDER BY a.account_id) AS a;
        EXIT WHEN ids IS NULL;
        SELECT * INTO rest, after FROM idempotency_apply_debits(new, account_ids, amounts, ids, balances);
        new := ARRAY(SELECT item FROM unnest(new) AS item WHERE after[item] IS NOT NULL);
        taken := idempotency_insert_items(wait_ms, new, 'debit:v1', request_keys, account_ids => account_ids,
                                          amounts => amounts, after => after);
        EXIT WHEN taken = '{}';
    END LOOP;
    IF taken <> '{}' THEN
        PERFORM idempotency_error('serialization') FROM unnest(taken) AS item WHERE verdicts[item] IS NULL;
        new := ARRAY(SELECT item FROM unnest(new) AS item WHERE verdicts[item] IS NULL);
        -- The predictions have counted items that this call does not perform.
        balances := NULL;
        after := NULL;
    END IF;
    IF ids IS NOT NULL AND new <> '{}' THEN
        after := idempotency_perform_debits(new, account_ids, request_keys, amounts, balances, rest, after);
    ELSE
        unused := idempotency_await_standbys();
    END IF;
    RETURN QUERY
    SELECT i.item, i.key, CASE i.verdict WHEN 'no_account' THEN 'failed' ELSE i.verdict END,
           i.is_retry AND i.verdict IN ('completed', 'refused'),
           CASE i.verdict WHEN 'completed' THEN COALESCE(i.response, jsonb_build_object('balance', i.balance)) END,
           CASE i.verdict WHEN 'completed' THEN NULL WHEN 'refused' THEN 'P0001' WHEN 'no_account' THEN '23503'
                          ELSE '22023' END
      FROM (SELECT u.item, u.key, u.response, u.verdict IS NOT NULL OR u.first IS NOT NULL AS is_retry, b.balance,
                   CASE WHEN u.verdict IS NOT NULL THEN u.verdict WHEN b.balance IS NULL THEN 'no_account'
                        WHEN amounts[u.first] <> amounts[u.item] THEN 'mismatch'
                        WHEN b.balance < 0 THEN 'refused' ELSE 'completed' END AS verdict
              FROM unnest(request_keys, verdicts, responses, firsts)
                   WITH ORDINALITY AS u (key, verdict, response, first, item),
                   LATERAL (SELECT after[COALESCE(u.first, u.item)]) AS b (balance) OFFSET 0) AS i;
END $$;
