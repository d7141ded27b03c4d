-- run_batch(). As in effects.sql, only its first and last steps run as the owner.

-- A digest of a batch's new keys. Only one of their records queues the trigger idempotency_record_finished, because a
-- trigger for each would be slow. That record has this digest as its provider_key, and counts as pending until
-- idempotency_end_batch() finishes the same keys and removes the digest.
CREATE FUNCTION @extschema@.idempotency_batch_digest(scopes text[], request_keys text[]) RETURNS text
LANGUAGE sql STABLE
RETURN encode(sha256(convert_to(scopes::text || request_keys::text, getdatabaseencoding())), 'hex');

-- The first step: inserts a pending record for each new key. The arrays new_* have those keys' items, in their order.
-- The others have one element for each item. An item that gets a response of the effect has its position in sources.
CREATE FUNCTION @extschema@.idempotency_begin_batch(
    scopes text[], operation text, request_keys text[], requests jsonb[], wait_timeout interval,
    OUT new_scopes text[], OUT new_keys text[], OUT new_requests jsonb[],
    OUT verdicts text[], OUT replayed bool[], OUT responses jsonb[], OUT codes text[], OUT sources int4[]
)
LANGUAGE plpgsql @as_owner@ SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_variable
DECLARE
    contract @extschema@.operation_contract;
    wait_ms integer;
    firsts integer[];
    new integer[];
    taken integer[];
    n integer;
    unused pg_catalog.text := idempotency_use_lz4();
BEGIN
    PERFORM idempotency_check_operation(operation);
    PERFORM idempotency_error('built_in_operation', operation) WHERE idempotency_is_built_in(operation);
    PERFORM idempotency_check_batch('request_keys', request_keys),
            idempotency_check_items('scopes', scopes, cardinality(request_keys)),
            idempotency_check_items('requests', requests, cardinality(request_keys));
    -- A slice starts at 1.
    scopes := scopes[:];
    request_keys := request_keys[:];
    SELECT * INTO contract FROM operation_contract AS c WHERE c.operation = operation;
    FOREACH n IN ARRAY idempotency_oversized(requests, contract.max_request_bytes) LOOP
        PERFORM FROM idempotency_record AS r
          WHERE r.scope = scopes[n] AND r.operation = operation AND r.request_key = request_keys[n];
        CONTINUE WHEN FOUND;
        requests[array_lower(requests, 1) + n - 1] := idempotency_invalid_body();
    END LOOP;
    requests := requests[:];
    wait_ms := idempotency_bound(wait_timeout, contract.wait_timeout);
    LOOP
        SELECT array_agg(i.verdict), array_agg((i.verdict IN ('completed', 'refused')) IS TRUE),
               array_agg(CASE WHEN i.verdict IN ('completed', 'refused') THEN i.response END),
               array_agg(CASE WHEN i.verdict NOT IN ('completed', 'refused') THEN '22023' ELSE i.sqlstate END)
          INTO verdicts, replayed, responses, codes
          FROM (SELECT COALESCE(u.response, r.response) AS response,
                       CASE WHEN r.state IS NULL THEN u.code ELSE r.sqlstate END AS sqlstate, CASE
                       WHEN u.verdict <> 'failed' THEN u.verdict
                       WHEN (idempotency_is_scope(u.scope) AND octet_length(u.key) BETWEEN 1 AND @max_key_bytes@
                             AND u.request IS NOT NULL) IS NOT TRUE THEN 'failed'
                       WHEN r.state IS NULL THEN CASE
                           WHEN contract.operation IS NULL AND NOT idempotency_allows_unknown_operations()
                           THEN idempotency_error('undefined_operation', operation)
                           WHEN NOT idempotency_admit_first_call(u.key, u.request, true, contract.max_key_bytes,
                                                                 contract.max_request_bytes) THEN 'failed' END
                       WHEN idempotency_checked_state(r.state) IN ('abandoned', 'gone') THEN r.state
                       WHEN r.comparison IS NOT NULL THEN idempotency_error('unsupported_record')
                       WHEN r.state = 'pending' AND idempotency_is_running(u.scope, operation, u.key)
                       THEN idempotency_error('own_effect')
                       WHEN r.request IS DISTINCT FROM u.request OR u.verdict = 'failed' THEN 'mismatch'
                       WHEN r.state IN ('completed', 'refused') THEN r.state
                       ELSE (SELECT idempotency_reject_unfinished(i, is_effect => true) FROM idempotency_record AS i
                              WHERE i.scope = u.scope AND i.operation = operation AND i.request_key = u.key)
                       END AS verdict
                  FROM unnest(scopes, request_keys, requests, verdicts, responses, codes)
                       WITH ORDINALITY AS u (scope, key, request, verdict, response, code, item)
                  LEFT JOIN LATERAL (SELECT r.state, r.request, r.comparison, r.response, r.sqlstate
                                       FROM idempotency_record AS r
                                      WHERE r.scope = u.scope AND r.operation = operation AND r.request_key = u.key
                                        AND (taken IS NULL OR u.verdict = 'failed'
                                             OR COALESCE(firsts[u.item], u.item) IN (SELECT unnest(taken)))
                                     OFFSET 0) AS r ON true
                OFFSET 0) AS i;
        IF array_position(verdicts, NULL) IS NULL THEN
            unused := idempotency_await_standbys();
            RETURN;
        END IF;
        EXIT WHEN taken IS NOT NULL;
        SELECT * INTO new, firsts FROM idempotency_group_items(scopes COLLATE "C", request_keys, verdicts);
        -- An empty count disables idempotency_record_finished, which rejects the commit of a pending record.
        unused := idempotency_set_local('reservations', COALESCE(NULLIF(idempotency_reservations(), 0)::text, ''));
        taken := idempotency_insert_items(wait_ms, new, operation, request_keys, scopes, requests);
        unused := idempotency_set_local('reservations', idempotency_reservations()::text);
        -- If another item has now used the key of an oversized request, that request is a mismatch, as on a redelivery.
        EXIT WHEN taken = '{}' AND array_position(verdicts, 'failed') IS NULL;
    END LOOP;
    PERFORM idempotency_error('serialization') FROM unnest(taken) AS item WHERE verdicts[item] IS NULL;
    sources := array_fill(NULL::int4, ARRAY[cardinality(verdicts)]);
    n := 0;
    FOR item IN 1..cardinality(verdicts) LOOP
        CONTINUE WHEN verdicts[item] IS NOT NULL;
        verdicts[item] := 'completed';
        IF firsts[item] IS NULL THEN
            n := n + 1;
            sources[item] := n;
            new_scopes[n] := scopes[item];
            new_keys[n] := request_keys[item];
            new_requests[n] := requests[item];
        ELSIF requests[item] = requests[firsts[item]] THEN
            sources[item] := sources[firsts[item]];
            replayed[item] := true;
        ELSE
            verdicts[item] := 'mismatch';
            codes[item] := '22023';
        END IF;
    END LOOP;
    -- Assigning created_at queues the trigger.
    UPDATE idempotency_record AS i
       SET created_at = i.created_at, provider_key = idempotency_batch_digest(new_scopes, new_keys)
     WHERE i.scope = new_scopes[1] COLLATE "C" AND i.operation = operation AND i.request_key = new_keys[1] COLLATE "C";
END $$;

-- The last step: checks the effect's rows, which are sorted by ordinalities, and stores and returns their responses.
-- Like idempotency_end_effect(), it changes only pending records that this transaction wrote.
CREATE FUNCTION @extschema@.idempotency_end_batch(
    scopes text[], operation text, request_keys text[], ordinalities int8[], INOUT responses jsonb[]
)
LANGUAGE plpgsql @as_owner@ SET plan_cache_mode = force_generic_plan AS $$
#variable_conflict use_variable
DECLARE
    contract @extschema@.operation_contract;
    statuses integer[];
    written bigint;
    digest pg_catalog.text := idempotency_batch_digest(scopes, request_keys);
BEGIN
    IF ordinalities IS DISTINCT FROM ARRAY(SELECT generate_series(1, cardinality(request_keys)::int8))
       OR cardinality(responses) IS DISTINCT FROM cardinality(request_keys) THEN
        PERFORM idempotency_error('effect_rows', cardinality(request_keys)::text);
    END IF;
    SELECT * INTO contract FROM operation_contract AS c WHERE c.operation = operation;
    SELECT array_agg(CASE WHEN r -> '$http_status' IS NULL THEN 200 ELSE idempotency_status_in(r) END),
           array_agg(CASE WHEN r -> '$http_status' IS NULL THEN COALESCE(r, 'null') ELSE r - '$http_status' END)
      INTO statuses, responses FROM unnest(responses) AS r;
    -- The last error is for a transient status, since nothing could undo the writes of only its item.
    PERFORM idempotency_check_status(u.status),
            idempotency_check_body('response', u.response, contract.max_response_bytes),
            idempotency_error('transient_response', u.status::text)
       FROM unnest(statuses, responses) AS u (status, response)
      WHERE NOT (idempotency_is_status(u.status) AND idempotency_admit_body(u.response, contract.max_response_bytes))
         OR u.status = ANY (contract.transient_statuses);
    UPDATE idempotency_record AS i
       SET state = 'completed', response = u.response, http_status = u.status, completed_at = clock_timestamp(),
           provider_key = NULL
      FROM unnest(scopes, request_keys, statuses, responses) AS u (scope, key, status, response),
           LATERAL (SELECT f.tableoid, f.ctid FROM idempotency_record AS f
                     WHERE f.scope = u.scope AND f.operation = operation AND f.request_key = u.key
                       AND f.state = 'pending' AND (f.provider_key IS NULL OR f.provider_key = digest)
                       AND (f.xmin = pg_current_xact_id()::xid OR idempotency_is_own(f.xmin, f.created_at))
                    OFFSET 0) AS f (rel, tid)
     WHERE i.ctid = f.tid AND i.tableoid = f.rel;
    GET DIAGNOSTICS written = ROW_COUNT;
    IF written < cardinality(request_keys) THEN
        PERFORM idempotency_error('record_missing');
    END IF;
END $$;

-- Checks the signature of the effect, and returns the SQL that calls it with the parameters $1 to $3.
CREATE FUNCTION @extschema@.idempotency_batch_effect(effect regprocedure) RETURNS text
LANGUAGE plpgsql SET search_path FROM CURRENT AS $$
DECLARE
    call pg_catalog.text;
BEGIN
    SELECT format('%s.%I($1, $2, %s $3)', p.pronamespace::regnamespace, p.proname,
                  CASE WHEN p.provariadic <> 0 THEN 'VARIADIC' END) INTO call
      FROM pg_proc AS p JOIN pg_type AS t ON t.oid = p.prorettype
     WHERE p.oid = effect AND p.proretset
       AND ARRAY(SELECT unnest(p.proargtypes))::regtype[] = '{text[],text[],jsonb[]}'
       -- The columns are those of a composite type, or the output parameters.
       AND '{int8,jsonb}'::regtype[] = ARRAY(
           SELECT c.type FROM (SELECT a.atttypid, a.attnum FROM pg_attribute AS a
                                WHERE a.attrelid = t.typrelid AND a.attnum > 0
                                UNION ALL
                               SELECT o.type, o.n FROM unnest(p.proallargtypes, p.proargmodes)
                                      WITH ORDINALITY AS o (type, mode, n)
                                WHERE t.typrelid = 0 AND o.mode IN ('o', 'b', 't')) AS c (type, n)
            ORDER BY c.n)::regtype[];
    IF NOT FOUND THEN
        PERFORM idempotency_error(CASE WHEN EXISTS (SELECT FROM pg_proc AS p WHERE p.oid = effect)
                                       THEN 'unsuitable_set_effect' ELSE 'no_effect' END);
    END IF;
    RETURN call;
END $$;

-- It runs as the caller, so it has no SET clause and qualifies every name.
CREATE FUNCTION @extschema@.run_batch(
    scopes text[], operation text, request_keys text[], requests jsonb[], effect regprocedure,
    wait_timeout interval DEFAULT NULL
) RETURNS SETOF @extschema@.idempotency_item
LANGUAGE plpgsql COST 1000 ROWS 100 AS $$
DECLARE
    begun pg_catalog.record;
    sources integer[];
    responses pg_catalog.jsonb[];
    ordinalities bigint[];
    outputs pg_catalog.jsonb[];
BEGIN
    IF effect IS NULL THEN
        PERFORM @extschema@.idempotency_require('effect', effect);
    END IF;
    begun := @extschema@.idempotency_begin_batch(scopes, operation, request_keys, requests, wait_timeout);
    sources := begun.sources;
    responses := begun.responses;
    IF sources IS NOT NULL THEN
        EXECUTE pg_catalog.format('SELECT pg_catalog.array_agg(e.n), pg_catalog.array_agg(e.response) '
                                  'FROM (SELECT * FROM %s AS e (n, response) ORDER BY e.n) AS e',
                                  @extschema@.idempotency_batch_effect(effect))
           INTO ordinalities, outputs USING begun.new_scopes, begun.new_keys, begun.new_requests;
        outputs := @extschema@.idempotency_end_batch(begun.new_scopes, operation, begun.new_keys, ordinalities,
                                                     outputs);
        FOR item IN 1..pg_catalog.cardinality(sources) LOOP
            responses[item] := COALESCE(outputs[sources[item]], responses[item]);
        END LOOP;
    END IF;
    RETURN QUERY
    SELECT u.item, u.key, u.verdict, u.replayed, u.response, u.code
      FROM ROWS FROM (pg_catalog.unnest(request_keys), pg_catalog.unnest(begun.verdicts),
                      pg_catalog.unnest(begun.replayed), pg_catalog.unnest(responses), pg_catalog.unnest(begun.codes))
           WITH ORDINALITY AS u (key, verdict, replayed, response, code, item);
END $$;
