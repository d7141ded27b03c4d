-- Supports calls on a Citus cluster, and finds the prepared transactions that they leave behind.

-- When Citus delegates a debit or credit to a worker, the worker does not have the caller's idempotency.wait_timeout.
-- So the library wraps the call's argument amount in this function, which sets the timeout for the worker's transaction
-- and returns the amount unchanged. It is STABLE, because Citus does not delegate a call with volatile arguments.
CREATE FUNCTION @extschema@.idempotency_with_wait_timeout(amount int8, milliseconds int4) RETURNS int8
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT amount FROM set_config('idempotency.wait_timeout', milliseconds::text, true);
END;
COMMENT ON FUNCTION @extschema@.idempotency_with_wait_timeout(int8, int4) IS
    'Internal: passes the caller''s idempotency.wait_timeout to a delegated call, and returns the amount';

-- Returns this node's group, the ID by which Citus assigns shards to nodes. The library selects it in a query that
-- Citus routes to a shard. If that group no longer has the shard, the shard has moved, and the call fails with 40001.
CREATE FUNCTION @extschema@.idempotency_node_group() RETURNS int8
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
BEGIN
    RETURN (SELECT g.groupid FROM pg_dist_local_group AS g);
END
$function$;
COMMENT ON FUNCTION @extschema@.idempotency_node_group() IS
    'Internal: Citus group of the node that runs a query, to detect a connection to a shard that has moved';

-- A prepared transaction that has written a record holds its key until it is committed or rolled back, so
-- idempotency_attention reports it. This view finds such transactions by their write locks on the tables of records, or
-- on their shards. The advice depends on who prepared the transaction: Citus, or the application's transaction manager.
-- Both editions.
CREATE VIEW @extschema@.idempotency_prepared_transaction AS
    SELECT p.prepared AS since,
           format('Prepared transaction %L of role %I has written records, and calls with their keys wait for it. %s',
                  p.gid, p.owner,
                  CASE WHEN c.is_citus THEN 'It belongs to Citus: never commit it or roll it back manually.'
                       ELSE 'Ask its transaction manager whether to commit it or roll it back.' END) AS situation,
           CASE WHEN c.is_citus THEN 'SELECT run_command_on_all_nodes(''SELECT recover_prepared_transactions()'');'
                -- This is deliberately not valid SQL, so that the operator has to choose between COMMIT and ROLLBACK.
                ELSE format('COMMIT or ROLLBACK PREPARED %L;', p.gid) END AS next_statement
      FROM pg_prepared_xacts AS p
     -- Citus names its transactions citus_GROUP_PROCESS_TRANSACTION_CONNECTION, with four numbers.
     CROSS JOIN LATERAL (SELECT p.gid ~ '^citus(_[0-9]+){4}$') AS c (is_citus)
     WHERE p.database = current_database()
       -- Ignore Citus's transactions for their first second, because every two-phase commit is briefly prepared.
       AND NOT (c.is_citus AND p.prepared > clock_timestamp() - interval '1 second')
       -- t is the transaction's lock on its own ID, and l is another of its locks. They belong to no process.
       AND EXISTS (SELECT FROM pg_locks AS t
                     JOIN pg_locks AS l ON l.virtualtransaction = t.virtualtransaction
                    WHERE t.transactionid = p.transaction AND t.granted
                      AND l.pid IS NULL
                      AND l.mode = 'RowExclusiveLock'
                      -- A shard is named after its table, with a suffix such as _102008. The pattern removes that
                      -- suffix, also before the closing quote of a quoted name.
                      AND regexp_replace(l.relation::regclass::text, '_[0-9]+(?="?$)', '') = ANY (ARRAY[
                              '@extschema@.idempotency_record'::regclass, '@extschema@.request_result'::regclass,
                              '@extschema@.processed_message'::regclass, '@extschema@.accepted_message'::regclass,
                              '@extschema@.accepted_position'::regclass]::text[]));
COMMENT ON VIEW @extschema@.idempotency_prepared_transaction IS
    'Internal: prepared transactions on this node that have written records, for idempotency_attention';
