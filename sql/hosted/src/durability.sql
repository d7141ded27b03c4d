-- Makes the result of a call durable before the client sees the transaction commit.
--
-- A commit becomes visible before it is replicated if its wait for the synchronous standbys is interrupted. SQL cannot
-- wait for another transaction's commit, but this transaction's commit comes later in the WAL, and so covers it.

-- Raises synchronous_commit to on for this transaction, if it is weaker. Used for results on which the client acts
-- outside the database.
CREATE FUNCTION @extschema@.idempotency_commit_synchronously() RETURNS text
LANGUAGE sql
RETURN CASE WHEN current_setting('synchronous_commit') = ANY ('{off,local,remote_write}')
            THEN set_config('synchronous_commit', 'on', true) END;

-- Writes to the WAL, once per transaction, because a commit waits only if its transaction has done that.
CREATE FUNCTION @extschema@.idempotency_write_wal() RETURNS text
LANGUAGE plpgsql AS $$
BEGIN
    IF pg_is_in_recovery() OR idempotency_local('wrote_wal') <> '' THEN
        RETURN NULL;
    -- The subquery checks that the owner may execute the variant of the function that takes its content as text.
    ELSIF EXISTS (SELECT FROM pg_proc AS p
                   WHERE p.proname = 'pg_logical_emit_message' AND p.proargtypes[2] = 'text'::regtype
                     AND has_function_privilege(p.oid, 'EXECUTE')) THEN
        PERFORM pg_logical_emit_message(true, 'idempotency', '');
    ELSE
        -- An insert that is rolled back writes WAL too, but fails in a read-only transaction.
        PERFORM idempotency_probe(NULL, 'idempotency', 'idempotency.wal:v1', gen_random_uuid()::text);
    END IF;
    RETURN idempotency_set_local('wrote_wal', 'on');
END $$;

-- Called before a replay, so that its commit waits for the synchronous standbys. Without such a standby, it writes
-- nothing. The replay of an attempt waits at any level of synchronous_commit, as its first call did.
CREATE FUNCTION @extschema@.idempotency_await_standbys(is_attempt bool DEFAULT false) RETURNS text
LANGUAGE sql
RETURN CASE WHEN current_setting('synchronous_standby_names') = '' THEN NULL
            WHEN is_attempt
            THEN concat(@extschema@.idempotency_commit_synchronously(), @extschema@.idempotency_write_wal())
            WHEN current_setting('synchronous_commit') <> ALL ('{off,local}')
            THEN @extschema@.idempotency_write_wal() END;
