-- Purging and erasure. The retention rule (idempotency_fate) and the SQL for each table (idempotency_record_tables) are
-- shared with the extension. A purge round reads each table once in block order, and stores its position after every
-- batch.

CREATE FUNCTION @extschema@.idempotency_check_rows(argument text, rows int4) RETURNS void
LANGUAGE plpgsql AS $$
BEGIN
    PERFORM idempotency_require(argument, rows);
    IF rows < 1 THEN
        PERFORM idempotency_error('purge_batch_size', argument);
    END IF;
END $$;

-- Begins a round, and returns its number. It first makes idempotency_purge_state have one row of progress for each
-- current table or partition.
CREATE FUNCTION @extschema@.idempotency_begin_round() RETURNS int8
LANGUAGE plpgsql AS $$
DECLARE
    relations regclass[] := ARRAY(SELECT COALESCE(p.relid, t.table_name::regclass)
                                    FROM @extschema@.idempotency_record_tables() AS t
                                    LEFT JOIN LATERAL pg_partition_tree(t.table_name::regclass) AS p ON p.isleaf);
BEGIN
    DELETE FROM @extschema@.idempotency_purge_state AS p WHERE p.relation <> ALL (relations);
    INSERT INTO idempotency_purge_state (relation)
    SELECT unnest(relations) EXCEPT SELECT p.relation FROM idempotency_purge_state AS p ORDER BY 1
        ON CONFLICT DO NOTHING;
    RETURN (SELECT COALESCE(max(p.round), 0) + 1 FROM idempotency_purge_state AS p);
END $$;

-- Purges up to max_rows finished records of one table or partition, from the ctid first up to the ctid until. Returns
-- their number, the ctid of the last record if the limit was reached, and whether any contract gives the table a
-- retention. Locked records and contracts are skipped.
--
-- The statement is built from the fragments of idempotency_record_tables(). The next batch continues after stopped_at,
-- so the records must be read in ctid order. The SET clauses and each OFFSET 0 hold the planner to the intended plan.
CREATE FUNCTION @extschema@.idempotency_purge_range(
    relation regclass, first tid, until tid, max_rows int4, OUT purged int8, OUT stopped_at tid, OUT has_retention bool
)
LANGUAGE plpgsql SET enable_tidscan = on SET synchronize_seqscans = off SET enable_memoize = off AS $function$
DECLARE
    t record;
    -- Parts of the statement, in which r is the record.
    operation_of_record text;
    state_of_record text;
    delete_history text := '';
    has_verdict_abandoned text := 'false';
BEGIN
    SELECT * INTO STRICT t FROM idempotency_record_tables() AS d
     WHERE d.table_name::regclass = COALESCE(pg_partition_root(relation), relation);
    -- If the table needs no condition on the operation, all its records belong to its built-in operation, $4.
    operation_of_record := CASE t.is_of_operation WHEN 'true' THEN '$4' ELSE 'r.operation' END;
    state_of_record := replace(t.state, '{schema}.', '');
    -- Only idempotency_record holds attempts, which have a history.
    IF t.built_in IS NULL THEN
        delete_history := $$, history AS (
            DELETE FROM idempotency_attempt_history AS h USING purged AS r
             WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key)$$;
        -- Only reconcile_attempt() gives the event abandoned a note.
        has_verdict_abandoned := $$(
            SELECT bool_or(h.note IS NOT NULL) FROM idempotency_attempt_history AS h
             WHERE h.scope = r.scope AND h.operation = r.operation AND h.request_key = r.request_key
               AND h.attempt = r.attempt AND h.event = 'abandoned')$$;
    END IF;

    -- %1  the table or partition                          $1, $2  the range of ctids
    -- %2  operation_of_record                             $3      max_rows
    -- %3  the column from which the retention counts      $4      the table's built-in operation, or NULL
    -- %4  state_of_record                                 $5      whether retention counts from commit timestamps
    -- %5  the assignments that make a tombstone
    -- %6  delete_history
    -- %7  has_verdict_abandoned
    EXECUTE format($$
        WITH terms AS MATERIALIZED (
            -- For each operation in this table, the times before which a record has expired, and before which its
            -- tombstone has too. The lock keeps the retention from being extended before the commit. A contract with an
            -- interval that is not positive is invalid, so its records are kept.
            SELECT c.operation, idempotency_before(c.retention) AS expired_before,
                   idempotency_before(c.retention, c.tombstone_retention) AS forgotten_before
              FROM operation_contract AS c
             WHERE c.retention IS NOT NULL AND COALESCE(c.operation = $4, NOT idempotency_is_built_in(c.operation))
               AND idempotency_are_positive(c.retention, c.tombstone_retention, c.retry_window, c.lease)
               FOR SHARE SKIP LOCKED
        ), lookup AS MATERIALIZED (
            -- The same as one row: two arrays of times, and an object that maps an operation to its subscript. A join
            -- could scan all contracts for each record, or lose the order of the records. jsonb is searched by
            -- bisection, and subscripting takes constant time in an array without NULLs, so infinity stands for NULL.
            SELECT jsonb_object(array_agg(t.operation), array_agg(t.n::text)) AS subscripts,
                   array_agg(t.expired_before) AS expired,
                   array_agg(COALESCE(t.forgotten_before, 'infinity')) AS forgotten
              FROM (SELECT t.*, row_number() OVER () AS n FROM terms AS t) AS t
        ), due AS MATERIALIZED (
            -- The records to purge. For each record r, o is its subscript, and t has its times if it is old enough.
            -- s has its state and the start of its retention, and f says whether it is deleted or becomes a tombstone.
            -- If commit times are tracked, the retention starts at the commit, so that a long transaction does not
            -- shorten it. A tombstone keeps its stored time, because its xmin is that of the purge or erasure.
            SELECT r.ctid AS tid, s.completed_at, f.fate, t.forgotten_before
              FROM (SELECT r.*, r.ctid, r.xmin FROM ONLY %1$s AS r WHERE r.ctid >= $1 AND r.ctid < $2 OFFSET 0) AS r,
                   LATERAL (SELECT ((SELECT subscripts FROM lookup) ->> %2$s)::int4 OFFSET 0) AS o (n),
                   LATERAL (SELECT (SELECT expired FROM lookup)[o.n] AS expired_before,
                                   NULLIF((SELECT forgotten FROM lookup)[o.n], 'infinity') AS forgotten_before
                             WHERE r.%3$I < (SELECT expired FROM lookup)[o.n] OFFSET 0) AS t,
                   LATERAL (SELECT %4$s, GREATEST(r.%3$I, CASE WHEN $5 AND %4$s <> 'gone'
                                                               THEN pg_xact_commit_timestamp(r.xmin) END)
                            OFFSET 0) AS s (state, completed_at),
                   LATERAL (SELECT idempotency_fate(s.state, s.completed_at, t.expired_before, t.forgotten_before))
                       AS f (fate)
             WHERE EXISTS (SELECT FROM terms) AND f.fate IS NOT NULL LIMIT $3
        ), locked AS MATERIALIZED (
            -- Without a tombstone retention, the verdict abandoned leaves no tombstone; see idempotency_fate().
            SELECT d.tid, d.completed_at,
                   CASE WHEN d.fate = 'gone' AND d.forgotten_before IS NULL AND %7$s THEN 'deleted' ELSE d.fate END
                       AS fate
              FROM due AS d,
                   LATERAL (SELECT r.*, r.ctid FROM ONLY %1$s AS r WHERE r.ctid = d.tid OFFSET 0
                               FOR UPDATE SKIP LOCKED) AS r
             -- A record that was updated since it was read has a new position.
             WHERE r.ctid = d.tid
        ), deleted AS (
            DELETE FROM ONLY %1$s AS r
             WHERE r.ctid = ANY (ARRAY(SELECT l.tid FROM locked AS l WHERE l.fate = 'deleted')) RETURNING r.*
        ), marked AS (
            UPDATE ONLY %1$s AS r SET %5$s, %3$I = l.completed_at FROM locked AS l
             WHERE l.fate = 'gone' AND r.ctid = l.tid RETURNING r.*
        ), purged AS (
            TABLE deleted UNION ALL TABLE marked
        ) %6$s
        SELECT (SELECT count(*) FROM purged), (SELECT max(d.tid) FROM due AS d HAVING count(*) = $3),
               EXISTS (SELECT FROM terms)
        $$, relation, operation_of_record, t.completed_at, state_of_record, t.mark_gone, delete_history,
            has_verdict_abandoned)
       INTO purged, stopped_at, has_retention
      USING first, until, max_rows, t.built_in, current_setting('track_commit_timestamp')::bool;
END $function$;

-- Purges one batch of up to max_rows records from one table, for purge_idempotency() and purge_idempotency_batch().
-- Pass NULL as round to begin a round, and then pass each next_round until that is NULL.
CREATE FUNCTION @extschema@.idempotency_purge_step(max_rows int4, round int8, OUT purged int8, OUT next_round int8)
LANGUAGE plpgsql @as_owner@ AS $$
DECLARE
    progress @extschema@.idempotency_purge_state;
    batch pg_catalog.record;
    end_block bigint;
    stopped_block bigint;
    busy pg_catalog.text;
BEGIN
    PERFORM idempotency_check_rows('max_rows', max_rows);
    purged := 0;
    -- A round that was never begun has no tables left. Storing its number could make that of the next one overflow.
    IF idempotency_purge_step.round > (SELECT max(s.round) + 1 FROM idempotency_purge_state AS s) THEN
        RETURN;
    END IF;
    next_round := COALESCE(round, idempotency_begin_round());

    -- Claim a table that this round has not finished: preferably one that it has already started, and otherwise the one
    -- whose last round is oldest.
    SELECT * INTO progress FROM idempotency_purge_state AS s
     WHERE s.round < next_round OR s.round = next_round AND s.finished_at IS NULL
     ORDER BY s.round < next_round, s.round, s.relation::oid LIMIT 1 FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        -- Any table that remains was skipped, because a concurrent purge has locked its row.
        SELECT string_agg(format('%I.%s', current_schema(), s.relation), ', ' ORDER BY s.relation::oid) INTO busy
          FROM idempotency_purge_state AS s
         WHERE s.round < next_round OR s.round = next_round AND s.finished_at IS NULL;
        IF busy IS NOT NULL THEN
            RAISE NOTICE 'another purge is running on %', busy;
        END IF;
        next_round := NULL;
        RETURN;
    END IF;
    -- This is the table's first batch in this round.
    IF progress.round < next_round THEN
        progress.blocks_total := pg_relation_size(progress.relation) / current_setting('block_size')::int8;
        progress.blocks_read := 0;
        progress.records_purged := 0;
        progress.next_item := 0;
        progress.started_at := clock_timestamp();
    END IF;
    -- A round begins where the previous one stopped, and wraps around, so that purges that stop early still reach every
    -- block.
    IF progress.next_block >= progress.blocks_total THEN
        progress.next_block := 0;
    END IF;

    -- A round first purges the table's unfinished attempts, and reads blocks once they no longer fill a batch.
    IF progress.blocks_read = 0 AND progress.next_item = 0
       AND COALESCE(pg_partition_root(progress.relation), progress.relation) = 'idempotency_record'::regclass THEN
        purged := (@extschema@.idempotency_purge_unfinished(progress.relation, max_rows)).purged;
    END IF;

    -- To limit its duration, a step reads at most 4096 blocks, normally 32 MB. It also stops at the end of the round or
    -- of the table.
    end_block := progress.next_block
        + LEAST(4096, progress.blocks_total - progress.blocks_read, progress.blocks_total - progress.next_block);
    IF end_block > progress.next_block AND purged < max_rows THEN
        batch := idempotency_purge_range(progress.relation,
                                         format('(%s,%s)', progress.next_block, progress.next_item)::tid,
                                         format('(%s,0)', end_block)::tid, max_rows - purged::int4);
        IF batch.has_retention THEN
            purged := purged + batch.purged;
            -- A full batch stops at a record, and the next one starts after it. A tid has the text form of a point,
            -- whose coordinates are then the block and the item.
            stopped_block := COALESCE((batch.stopped_at::text::point)[0], end_block);
            progress.blocks_read := progress.blocks_read + stopped_block - progress.next_block;
            progress.next_block := stopped_block;
            progress.next_item := COALESCE((batch.stopped_at::text::point)[1] + 1, 0);
        ELSE
            -- No unlocked contract gives this table a retention, so end its round.
            progress.blocks_total := progress.blocks_read;
        END IF;
    END IF;

    UPDATE idempotency_purge_state AS s
       SET round = next_round, next_block = progress.next_block, next_item = progress.next_item,
           blocks_total = progress.blocks_total, blocks_read = progress.blocks_read,
           records_purged = progress.records_purged + purged, started_at = progress.started_at,
           finished_at = CASE WHEN progress.blocks_read >= progress.blocks_total THEN clock_timestamp() END
     WHERE s.relation = progress.relation;
END $$;

-- Purges up to max_rows records in the caller's transaction, and returns their number. It begins a round over all
-- tables, and takes steps until it has reached that limit or the round has ended.
CREATE FUNCTION @extschema@.purge_idempotency_batch(max_rows int4) RETURNS int8
LANGUAGE plpgsql COST 1000 @as_owner@ AS $$
DECLARE
    total integer := 0;
    round bigint;
BEGIN
    LOOP
        SELECT total + s.purged, s.next_round INTO total, round
          FROM idempotency_purge_step(max_rows - total, round) AS s;
        EXIT WHEN round IS NULL OR total >= max_rows;
    END LOOP;
    RETURN total;
END $$;

-- Checks the arguments of purge_idempotency(), and that the procedure was called where it can commit.
--
-- PL/pgSQL cannot test the latter directly. So the procedure passes the message of a failed COMMIT as commit_error,
-- which is compared as in the extension's idempotency_import_require_commit().
CREATE FUNCTION @extschema@.idempotency_check_purge(
    batch_size int4, max_rows int8, time_limit interval, commit_error text
) RETURNS void
LANGUAGE plpgsql @as_owner@ AS $$
BEGIN
    PERFORM idempotency_check_rows('batch_size', batch_size);
    IF max_rows < 1 OR time_limit <= '0' THEN
        PERFORM idempotency_error('purge_limit');
    END IF;
    COMMIT;
EXCEPTION WHEN invalid_transaction_termination THEN
    IF commit_error = SQLERRM THEN
        PERFORM idempotency_error('in_transaction');
    END IF;
END $$;

-- Purges expired records in batches, and commits after each batch. It stops after one round over all tables, or when it
-- has reached max_rows or time_limit, and reports its progress every ten seconds.
--
-- A procedure that commits cannot be SECURITY DEFINER, so it leaves the work to idempotency_purge_step(), which runs as
-- the owner.
CREATE PROCEDURE @extschema@.purge_idempotency(
    batch_size int4 DEFAULT 1000, max_rows int8 DEFAULT NULL, time_limit interval DEFAULT NULL
)
LANGUAGE plpgsql AS $$
DECLARE
    started_at pg_catalog.timestamptz := pg_catalog.clock_timestamp();
    reported_at pg_catalog.timestamptz := started_at;
    total bigint := 0;
    round bigint;
BEGIN
    -- This COMMIT always fails. Its message shows idempotency_check_purge() whether the later ones can succeed.
    BEGIN
        COMMIT;
    EXCEPTION WHEN invalid_transaction_termination THEN
        PERFORM @extschema@.idempotency_check_purge(batch_size, max_rows, time_limit, SQLERRM);
    END;
    -- Start a new transaction, because SET TRANSACTION must precede its first query.
    COMMIT;
    LOOP
        -- At a stricter isolation level, a concurrent change of a record would abort the purge.
        SET TRANSACTION ISOLATION LEVEL READ COMMITTED;
        SELECT total OPERATOR(pg_catalog.+) s.purged, s.next_round INTO total, round
          FROM @extschema@.idempotency_purge_step(LEAST(batch_size, max_rows OPERATOR(pg_catalog.-) total)::integer,
                                                  round) AS s;
        EXIT WHEN round IS NULL OR total OPERATOR(pg_catalog.>=) max_rows
               OR (pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) started_at) OPERATOR(pg_catalog.>=) time_limit;
        IF (pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) reported_at) OPERATOR(pg_catalog.>=) '10 seconds' THEN
            RAISE NOTICE '% records purged so far', total;
            reported_at := pg_catalog.clock_timestamp();
        END IF;
        COMMIT;
    END LOOP;
    COMMIT;
    RAISE NOTICE '% records purged%', total, CASE WHEN round IS NULL THEN '' ELSE ', more may be left' END;
END $$;

-- Erases the stored requests and responses of a scope, and returns their number. A scope that spells an account ID also
-- covers that account's debits and credits.
CREATE FUNCTION @extschema@.forget_scope(scope text) RETURNS int8
LANGUAGE plpgsql COST 1000 @as_owner@ AS $$
BEGIN
    PERFORM idempotency_check_name('scope', scope);
    RETURN @extschema@.idempotency_forget_rows(scope, idempotency_account_of(scope));
END $$;

-- Erases the stored request and response of one key, and returns whether there was anything to erase. The key is
-- checked against the absolute length limit, and the contract is passed as NULL, so that any stored key can be erased.
CREATE FUNCTION @extschema@.forget_request(scope text, operation text, request_key text) RETURNS bool
LANGUAGE plpgsql COST 1000 @as_owner@ AS $$
BEGIN
    PERFORM idempotency_check_name('scope', scope), idempotency_check_operation(operation),
            idempotency_check_name('request_key', request_key, @max_key_bytes@),
            idempotency_check_identity(scope, operation, request_key, NULL, allows_built_in => true);
    RETURN idempotency_forget_rows(scope, idempotency_account_of(scope), operation, request_key) > 0;
END $$;
