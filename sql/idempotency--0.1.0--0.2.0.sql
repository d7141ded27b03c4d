-- Takes a database from 0.1.0 to 0.2.0, to what a fresh installation of 0.2.0 has, comments and privileges included.
--
-- Rules for this script, which `make test TIER=upgrade` checks:
-- - Privileges are given here to the owner of the tables alone, at the end. What the script gave to other roles the
--   next dump would leave out, as the extension's own: after the update the owner runs idempotency_sync_grants(), which
--   verify_idempotency() asks for until then. idempotency_sync_owner() is not called here.
-- - The server's placeholder for the owner is not used: it is whoever runs the update, and need not be the owner. Even in
--   a comment it would refuse a role whose name has a quote or a dollar sign.
-- - A released function keeps its arguments, defaults and result, composite types stay as they are, and columns of
--   tables and views are added at the end. A function whose declaration in C has not changed keeps its symbol: sessions
--   that began before the update have the earlier library.
-- - Released functions and views call no function that is new and internal: nobody has been granted it yet.
-- - A CHECK of a table never becomes stricter: a dump would lose the whole table. The function checks instead.
-- - CREATE OR REPLACE is for what 0.1.0 has; for what is new it could adopt an object of somebody else's.
\echo Use "ALTER EXTENSION idempotency UPDATE TO '0.2.0'" to load this file. \quit

-- As in the install script, unqualified names are those of the system.
SET LOCAL search_path = pg_catalog, pg_temp;

-- The schema's owner could rename it while this script waits for a lock, and create other functions under its name.
-- The row lock prevents that until the transaction ends.
DO $do$
BEGIN
    PERFORM FROM pg_extension AS e JOIN pg_namespace AS n ON n.oid = e.extnamespace
      WHERE e.extname = 'idempotency' AND n.oid = '@extschema@'::regnamespace
        AND n.nspname = (parse_ident('@extschema@'))[1]
        FOR KEY SHARE OF n;
    IF NOT FOUND THEN
        RAISE object_in_use USING MESSAGE = 'schema @extschema@ was changed concurrently',
            HINT = 'Run the command again in a new transaction.';
    END IF;
END
$do$;

-- A session that began before the package was updated has the earlier library, which lacks what is new; and so has every
-- session while the server holds that library by shared_preload_libraries.
DO $do$
BEGIN
    CREATE FUNCTION @extschema@.idempotency_is_loaded() RETURNS pg_catalog.void
    LANGUAGE c AS 'MODULE_PATHNAME', 'idempotency_accept_positions_0_2';
    DROP FUNCTION @extschema@.idempotency_is_loaded();
EXCEPTION WHEN undefined_function THEN
    RAISE EXCEPTION USING ERRCODE = 'object_not_in_prerequisite_state',
        MESSAGE = 'this session has the library of an earlier version of "idempotency"',
        HINT = 'Update from a new session. If idempotency is in shared_preload_libraries, restart the server first.';
END
$do$;

-- Comments on tables and their parts. They come before the locks below, since they may wait for a VACUUM. The owner may
-- have changed or replaced a table: what is missing gets no comment.
DO $do$
DECLARE
    command pg_catalog.text;
BEGIN
    FOREACH command IN ARRAY ARRAY[
        $c$COMMENT ON TABLE @extschema@.idempotency_record IS 'Requests of all operations without a table of their own, with the responses that retries get'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.scope IS 'Scope of the key, such as a tenant or a customer, 1 to 255 bytes; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.operation IS 'Name and version of the operation, such as place-order:v1; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.request_key IS 'Idempotency key that the client has chosen for the request; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.state IS 'pending: in progress; completed, refused: finished, retries get the stored response; unknown: an attempt whose outcome is unknown; abandoned: the key was abandoned before it was used; gone: tombstone of a purged or erased record'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.request IS 'Request, as far as the contract stores it; compared with that of each retry'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.response IS 'Response, as far as the contract stores it'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.http_status IS 'HTTP status of the response, 100 to 599'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.sqlstate IS 'SQLSTATE, if the request was refused by an error'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.message IS 'Message of that error'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.detail IS 'Detail of that error'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.hint IS 'Hint of that error'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.comparison IS 'Comparison options and digest of the request; NULL if the whole request is stored and compared for equality'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.created_at IS 'Time at which the record was created'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.completed_at IS 'Time at which the request was finished'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.attempt IS 'For effects outside the database: number of the attempt, from 1, for display'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.token IS 'For effects outside the database: fencing token of the attempt''s owner, never issued twice; NULL: nobody may continue the attempt'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.lease_until IS 'For effects outside the database: end of the owner''s lease; -infinity: the attempt was released, and the next caller takes it over; NULL: the attempt has ended'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.recovery_point IS 'For effects outside the database: last checkpoint of the attempt'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.recovery_data IS 'For effects outside the database: data that the attempt needs to continue from its checkpoint'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_record.provider_key IS 'For effects outside the database: idempotency key for the external provider'$c$,
        $c$COMMENT ON CONSTRAINT idempotency_record_pkey ON @extschema@.idempotency_record IS 'Arbitrates between concurrent requests: only the one that inserts the key is performed'$c$,
        $c$COMMENT ON CONSTRAINT idempotency_record_state_check ON @extschema@.idempotency_record IS 'Valid states'$c$,
        $c$COMMENT ON INDEX @extschema@.idempotency_record_pkey IS 'Used by every call to look up its key'$c$,
        $c$COMMENT ON INDEX @extschema@.idempotency_record_unfinished_idx IS 'Used to find attempts that are not finished'$c$,
        $c$COMMENT ON TABLE @extschema@.operation_contract IS 'Contracts of operations, written by define_operation(), alter_operation() and drop_operation(); NULL means the default'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.operation IS 'Name and version of the operation, such as place-order:v1; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.retention IS 'How long a finished record is retained after its completion; NULL means for ever'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.tombstone_retention IS 'How long after its retention a tombstone of a record is retained, so that a retry is refused; NULL: there is no tombstone, but one of an abandoned key is retained for ever'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.retry_window IS 'How long after the completion a client or a message broker may still retry; the retention must not be shorter'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.save_refusals IS 'Whether a business refusal is stored and replayed, instead of being rolled back together with its key'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.refusal_sqlstates IS 'SQLSTATEs of business refusals'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.transient_statuses IS 'HTTP statuses, 400 to 599, that are not final: nothing is stored, and the key can be used again'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.key_required IS 'Whether a call without a key is refused; otherwise it is performed each time'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.max_key_bytes IS 'Maximum length of a request key in bytes'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.max_request_bytes IS 'Maximum size of a request in bytes, as jsonb and as text'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.max_response_bytes IS 'Maximum size of a response in bytes, as jsonb and as text'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.lease IS 'How long the owner of an attempt may act without renewing its lease'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.repeatable IS 'Whether an attempt may be performed again after its lease has expired'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.ignored_paths IS 'JSON pointers to parts of a request that are not compared; * matches every element of an array'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.default_values IS 'Object with the members that a request is compared with where it lacks them; * applies to every element of an array'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.keep_request IS 'What is stored of a request: whole, redacted, digest or nothing (then requests are not compared)'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.redacted_request_paths IS 'JSON pointers to the parts of a request that are redacted if keep_request is redacted; * matches every element of an array'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.keep_response IS 'What is stored of a response, and replayed: whole, redacted, digest or nothing'$c$,
        $c$COMMENT ON COLUMN @extschema@.operation_contract.redacted_response_paths IS 'JSON pointers to the parts of a response that are redacted if keep_response is redacted; * matches every element of an array'$c$,
        $c$COMMENT ON CONSTRAINT operation_contract_pkey ON @extschema@.operation_contract IS 'One contract per operation'$c$,
        $c$COMMENT ON INDEX @extschema@.operation_contract_pkey IS 'Used to look up a contract at the first call of each session'$c$,
        $c$COMMENT ON TRIGGER idempotency_contract_changed ON @extschema@.operation_contract IS 'Makes a changed contract take effect at the next call of every session'$c$,
        $c$COMMENT ON TRIGGER idempotency_contract_truncated ON @extschema@.operation_contract IS 'The same after TRUNCATE'$c$,
        $c$COMMENT ON CONSTRAINT operation_contract_check ON @extschema@.operation_contract IS 'Validates every contract, also one that is written by SQL'$c$,
        $c$COMMENT ON TABLE @extschema@.account IS 'Account balances, changed by debit_once() and consume_once()'$c$,
        $c$COMMENT ON COLUMN @extschema@.account.account_id IS 'Account number; the scope of its request keys'$c$,
        $c$COMMENT ON COLUMN @extschema@.account.balance IS 'Balance in the smallest unit of the currency; never negative'$c$,
        $c$COMMENT ON CONSTRAINT account_pkey ON @extschema@.account IS 'One row per account'$c$,
        $c$COMMENT ON CONSTRAINT account_balance_check ON @extschema@.account IS 'No account is overdrawn'$c$,
        $c$COMMENT ON INDEX @extschema@.account_pkey IS 'Used by every debit and credit to look up the account'$c$,
        $c$COMMENT ON TABLE @extschema@.request_result IS 'Debits, with the responses that retries get'$c$,
        $c$COMMENT ON COLUMN @extschema@.request_result.account_id IS 'Account, which is the scope of the key'$c$,
        $c$COMMENT ON COLUMN @extschema@.request_result.operation IS 'Name and version of the operation, debit:v1'$c$,
        $c$COMMENT ON COLUMN @extschema@.request_result.request_key IS 'Idempotency key that the client has chosen for the request, 1 to 255 bytes; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.request_result.request IS 'Request, compared with that of each retry'$c$,
        $c$COMMENT ON COLUMN @extschema@.request_result.response IS 'Stored response; JSON null only inside the transaction that performs the request'$c$,
        $c$COMMENT ON COLUMN @extschema@.request_result.created_at IS 'Time at which the record was created'$c$,
        $c$COMMENT ON CONSTRAINT request_result_pkey ON @extschema@.request_result IS 'Arbitrates between concurrent requests: only the one that inserts the key is performed'$c$,
        $c$COMMENT ON CONSTRAINT request_result_account_id_fkey ON @extschema@.request_result IS 'The account must exist'$c$,
        $c$COMMENT ON INDEX @extschema@.request_result_pkey IS 'Used by every call to look up its key'$c$,
        $c$COMMENT ON TABLE @extschema@.processed_message IS 'Messages that consume_once() has applied to an account, so that a redelivery is not applied again'$c$,
        $c$COMMENT ON COLUMN @extschema@.processed_message.subscriber IS 'Consumer, which is the scope of the message id, 1 to 255 bytes; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.processed_message.message_id IS 'Message id from the producer, the same at every redelivery'$c$,
        $c$COMMENT ON COLUMN @extschema@.processed_message.account_id IS 'Account that was credited; compared at redelivery'$c$,
        $c$COMMENT ON COLUMN @extschema@.processed_message.amount IS 'Amount that was credited; compared at redelivery. NULL if the application inserted the row itself: then only the account is compared'$c$,
        $c$COMMENT ON COLUMN @extschema@.processed_message.message IS 'Message that was passed to consume_once(), if any; compared at redelivery'$c$,
        $c$COMMENT ON COLUMN @extschema@.processed_message.processed_at IS 'Time at which the message was applied'$c$,
        $c$COMMENT ON CONSTRAINT processed_message_pkey ON @extschema@.processed_message IS 'Arbitrates between concurrent deliveries: only the one that inserts the message id is applied'$c$,
        $c$COMMENT ON CONSTRAINT processed_message_account_id_fkey ON @extschema@.processed_message IS 'The account must exist'$c$,
        $c$COMMENT ON INDEX @extschema@.processed_message_pkey IS 'Used by every delivery to look up its message id'$c$,
        $c$COMMENT ON TABLE @extschema@.accepted_message IS 'Messages that a subscriber has accepted, so that a redelivery is recognised'$c$,
        $c$COMMENT ON COLUMN @extschema@.accepted_message.subscriber IS 'Consumer, which is the scope of the message id, 1 to 255 bytes; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.accepted_message.message_id IS 'Message id from the producer, the same at every redelivery, 1 to 255 bytes; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.accepted_message.message IS 'Message, as far as the contract stores it, if one was passed; compared at redelivery'$c$,
        $c$COMMENT ON COLUMN @extschema@.accepted_message.comparison IS 'Comparison options and digest of the message; NULL if the whole message is stored and compared for equality; JSON null if the id was abandoned or only a tombstone is left'$c$,
        $c$COMMENT ON COLUMN @extschema@.accepted_message.accepted_at IS 'Time at which the message was accepted'$c$,
        $c$COMMENT ON CONSTRAINT accepted_message_pkey ON @extschema@.accepted_message IS 'Arbitrates between concurrent deliveries: only the one that inserts the message id is applied'$c$,
        $c$COMMENT ON INDEX @extschema@.accepted_message_pkey IS 'Used by every delivery to look up its message id'$c$,
        $c$COMMENT ON TABLE @extschema@.accepted_position IS 'Last position of each stream that a subscriber has accepted, so that a redelivery is recognised'$c$,
        $c$COMMENT ON COLUMN @extschema@.accepted_position.subscriber IS 'Consumer, 1 to 255 bytes; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.accepted_position.stream IS 'Stream that the positions belong to, such as a topic and its partition, 1 to 255 bytes; compared bytewise'$c$,
        $c$COMMENT ON COLUMN @extschema@.accepted_position."position" IS 'Highest accepted position; a message at or below it is a redelivery'$c$,
        $c$COMMENT ON COLUMN @extschema@.accepted_position.accepted_at IS 'Time at which the position was accepted'$c$,
        $c$COMMENT ON CONSTRAINT accepted_position_pkey ON @extschema@.accepted_position IS 'Arbitrates between concurrent deliveries: only the one that advances the position is applied'$c$,
        $c$COMMENT ON INDEX @extschema@.accepted_position_pkey IS 'Used by every delivery to look up the position'$c$,
        $c$COMMENT ON TABLE @extschema@.idempotency_attempt_history IS 'History of attempts at effects outside the database: what happened, and who did it'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.scope IS 'Scope of the key, such as a tenant or a customer'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.operation IS 'Name and version of the operation'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.request_key IS 'Idempotency key that the client has chosen for the request'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.entry_id IS 'Distinguishes the entries of a key'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.happened_at IS 'Time of the event'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.event IS 'begun, taken_over, expired, marked_unknown, released, retried, completed, refused, abandoned; by reconcile_attempt(): reconciled_completed, reconciled_refused, reconciled_retry'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.attempt IS 'Number of the attempt, from 1'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.token IS 'Fencing token of the attempt at that time; never issued again'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.note IS 'Note of the caller'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.role IS 'Current user'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.login_role IS 'Session user'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_attempt_history.application_name IS 'Value of application_name in the session'$c$,
        $c$COMMENT ON CONSTRAINT idempotency_attempt_history_pkey ON @extschema@.idempotency_attempt_history IS 'A key can have any number of entries'$c$,
        $c$COMMENT ON INDEX @extschema@.idempotency_attempt_history_pkey IS 'Used to read the history of a key, and to delete it with the record'$c$,
        $c$COMMENT ON TRIGGER idempotency_attempt_history_changed ON @extschema@.idempotency_attempt_history IS 'Rejects updates'$c$,
        $c$COMMENT ON TABLE @extschema@.idempotency_provider_secret IS 'Secret from which provider keys are derived, so that they do not reveal scope and request key. Delete the row in a copy of the database that is another client of the provider'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_provider_secret.secret IS 'Secret value'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_provider_secret.made_at IS 'Time at which the secret was created'$c$,
        $c$COMMENT ON CONSTRAINT idempotency_provider_secret_pkey ON @extschema@.idempotency_provider_secret IS 'One secret per database'$c$,
        $c$COMMENT ON CONSTRAINT idempotency_provider_secret_only_one_check ON @extschema@.idempotency_provider_secret IS 'One secret per database'$c$,
        $c$COMMENT ON INDEX @extschema@.idempotency_provider_secret_pkey IS 'Arbitrates between sessions that create the secret'$c$,
        $c$COMMENT ON TABLE @extschema@.idempotency_late_transaction IS 'Transactions that committed more than a second after they had written a record, or were prepared: the retention of their records counts from when these became visible'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_late_transaction.transaction_id IS 'Transaction ID, as in xmin of the records, or the first of a range'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_late_transaction.seen_at IS 'Time at which the records became visible; NULL for a prepared transaction until a purge finds it committed'$c$,
        $c$COMMENT ON INDEX @extschema@.idempotency_late_transaction_transaction_id_idx IS 'Used to look up the transaction that has written a record'$c$,
        $c$COMMENT ON TABLE @extschema@.idempotency_purge_state IS 'Progress of purging in each table of records or its partitions'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.relation IS 'Table or partition'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.round IS 'Number of the latest round; each round reads the table once'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.next_block IS 'Block at which the next batch continues'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.next_item IS 'Item in that block at which the next batch continues'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.blocks_total IS 'Number of blocks that the round reads: the size of the table when it began'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.blocks_read IS 'Number of blocks that the round has read'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.records_purged IS 'Number of records that the round has purged'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.started_at IS 'Time at which the round began'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_purge_state.finished_at IS 'Time at which the round ended; NULL if it has not'$c$,
        $c$COMMENT ON CONSTRAINT idempotency_purge_state_pkey ON @extschema@.idempotency_purge_state IS 'One row per table or partition'$c$,
        $c$COMMENT ON INDEX @extschema@.idempotency_purge_state_pkey IS 'Used to look up the progress in a table'$c$,
        $c$COMMENT ON TABLE @extschema@.idempotency_grant IS 'Access of roles to scopes, written by grant_idempotency() and revoke_idempotency()'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_grant.role IS 'Role; members that inherit its privileges have the same access'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_grant.access IS 'use: call the functions; read: read the views, without requests and responses; support: with them; operate: also reconcile and purge'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_grant.scopes IS 'Scopes, compared bytewise; {*} means all; NULL if scope_setting is set'$c$,
        $c$COMMENT ON COLUMN @extschema@.idempotency_grant.scope_setting IS 'Configuration parameter whose value at the time of a call is the scope; NULL if scopes is set'$c$,
        $c$COMMENT ON CONSTRAINT idempotency_grant_pkey ON @extschema@.idempotency_grant IS 'One grant per role and access'$c$,
        $c$COMMENT ON CONSTRAINT idempotency_grant_scopes_check ON @extschema@.idempotency_grant IS 'Exactly one of scopes and scope_setting is set'$c$,
        $c$COMMENT ON INDEX @extschema@.idempotency_grant_pkey IS 'Used by grant_idempotency() and revoke_idempotency()'$c$,
        $c$COMMENT ON TRIGGER idempotency_grant_changed ON @extschema@.idempotency_grant IS 'Makes a changed grant take effect at the next call of every session'$c$,
        $c$COMMENT ON TRIGGER idempotency_grant_truncated ON @extschema@.idempotency_grant IS 'The same after TRUNCATE'$c$
    ] LOOP
        BEGIN
            EXECUTE command;
        EXCEPTION WHEN undefined_table OR undefined_column OR undefined_object OR wrong_object_type THEN
            NULL;
        END;
    END LOOP;
END
$do$;

-- Every lock that calls and readers could wait for, in the order in which they take theirs: a call that is open while this
-- waits would else be the victim of a deadlock when it commits. LOCK TABLE on a view would lock the records beneath it.
ALTER VIEW @extschema@.idempotency_metrics SET (security_barrier);
ALTER VIEW @extschema@.idempotency_attention SET (security_barrier);
ALTER VIEW @extschema@.idempotency_estimate SET (security_barrier);
ALTER VIEW @extschema@.idempotency_keys SET (security_barrier);
LOCK TABLE @extschema@.idempotency_grant IN ACCESS EXCLUSIVE MODE;
LOCK TABLE @extschema@.idempotency_provider_secret, @extschema@.idempotency_purge_state IN SHARE ROW EXCLUSIVE MODE;
LOCK TABLE @extschema@.idempotency_late_transaction IN ACCESS EXCLUSIVE MODE;

-- The statements below run as superuser, and must not meet another role's code. Such code could be in a function that
-- the role owns, in the casts, constraints and overloads for a column's changed type, or in a partition key. The locks
-- keep the tables as they were checked. Catalog functions see that state even if the transaction's snapshot is older.
DO $do$
DECLARE
    relation text;
    is_altered bool;
    columns text[];
    name text;
    released_type regtype;
    type regtype;
    problem text;
BEGIN
    FOR relation, is_altered, columns IN VALUES
        ('@extschema@.request_result', false, '{{account_id,int8}, {operation,text}, {request_key,text},
            {request,jsonb}, {response,jsonb}, {created_at,timestamptz}}'),
        ('@extschema@.processed_message', false, '{{subscriber,text}, {message_id,uuid}, {account_id,int8},
            {amount,int8}, {message,jsonb}, {processed_at,timestamptz}}'),
        ('@extschema@.idempotency_record', false, '{{scope,text}, {operation,text}, {request_key,text}, {state,text},
            {request,jsonb}, {response,jsonb}, {http_status,int4}, {sqlstate,text}, {message,text}, {detail,text},
            {hint,text}, {comparison,jsonb}, {created_at,timestamptz}, {completed_at,timestamptz}, {attempt,int4},
            {token,uuid}, {lease_until,timestamptz}, {recovery_point,text}, {recovery_data,jsonb},
            {provider_key,text}}'),
        ('@extschema@.accepted_message', false, '{{subscriber,text}, {message_id,text}, {message,jsonb},
            {comparison,jsonb}, {accepted_at,timestamptz}}'),
        ('@extschema@.operation_contract', false, '{{operation,text}, {retention,interval},
            {tombstone_retention,interval}, {retry_window,interval}, {save_refusals,bool}, {refusal_sqlstates,text[]},
            {transient_statuses,int4[]}, {key_required,bool}, {max_key_bytes,int4}, {max_request_bytes,int4},
            {max_response_bytes,int4}, {lease,interval}, {repeatable,bool}, {ignored_paths,text[]},
            {default_values,jsonb}, {keep_request,text}, {redacted_request_paths,text[]}, {keep_response,text},
            {redacted_response_paths,text[]}}'),
        ('@extschema@.idempotency_attempt_history', false, '{{scope,text}, {operation,text}, {request_key,text},
            {entry_id,uuid}, {happened_at,timestamptz}, {event,text}, {attempt,int4}, {token,uuid}, {note,text},
            {role,text}, {login_role,text}, {application_name,text}}'),
        ('@extschema@.idempotency_provider_secret', true, '{{only_one,bool}, {secret,uuid}, {made_at,timestamptz}}'),
        ('@extschema@.idempotency_late_transaction', true, '{{transaction_id,xid}, {seen_at,timestamptz}}'),
        ('@extschema@.idempotency_purge_state', true, '{{relation,regclass}, {round,int8}, {next_block,int8},
            {next_item,int4}, {blocks_total,int8}, {blocks_read,int8}, {records_purged,int8}, {started_at,timestamptz},
            {finished_at,timestamptz}}'),
        ('@extschema@.idempotency_grant', true, '{{role,regrole}, {access,text}, {scopes,text[]},
            {scope_setting,text}}')
    LOOP
        EXECUTE format('LOCK TABLE ONLY %s IN ACCESS SHARE MODE', relation);
        IF is_altered AND pg_get_partkeydef(relation::regclass) IS NOT NULL THEN
            problem := format('table %s is partitioned', relation);
        END IF;
        FOR name, released_type IN SELECT columns[n][1], columns[n][2] FROM generate_subscripts(columns, 1) AS n LOOP
            BEGIN
                -- Fails if the column is missing. The next statement would then call a function of that name.
                PERFORM has_column_privilege(relation, name, 'SELECT');
                EXECUTE format('SELECT pg_typeof((NULL::%s).%I)', relation, name) INTO type;
                IF type <> released_type THEN
                    problem := format('column "%s" of table %s has type %s instead of %s', name, relation, type,
                                      released_type);
                END IF;
            EXCEPTION WHEN undefined_column THEN
                problem := format('column "%s" of table %s is missing', name, relation);
            END;
        END LOOP;
    END LOOP;
    -- One function stands for all, since REASSIGN OWNED moves them together. It also ties the table to its row type.
    IF NOT EXISTS (
        SELECT FROM pg_proc AS p JOIN pg_roles AS r ON r.oid = p.proowner AND r.rolsuper
         WHERE p.oid = to_regprocedure('@extschema@.idempotency_check_contract(@extschema@.operation_contract)')
    ) THEN
        problem := 'its functions do not belong to a superuser, or table operation_contract was replaced';
    END IF;
    IF problem IS NOT NULL THEN
        RAISE object_not_in_prerequisite_state USING MESSAGE = 'cannot update extension "idempotency": ' || problem,
            HINT = 'Undo that change and repeat the update, or restore a dump into a new database.';
    END IF;
END
$do$;

CREATE FUNCTION @extschema@.idempotency_latest_access() RETURNS pg_catalog.text
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_last_table_access_0_1';

CREATE FUNCTION @extschema@.accept_positions(
    subscriber pg_catalog.text,
    stream pg_catalog.text,
    positions pg_catalog.int8[],
    wait_timeout pg_catalog.interval DEFAULT NULL
) RETURNS TABLE (
    ordinality pg_catalog.int8,
    "position" pg_catalog.int8,
    verdict pg_catalog.text
)
LANGUAGE c VOLATILE PARALLEL UNSAFE ROWS 100
AS 'MODULE_PATHNAME', 'idempotency_accept_positions_0_2';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_write_contract(
    given @extschema@.operation_contract,
    reset pg_catalog.text[],
    is_new pg_catalog.bool
) RETURNS pg_catalog.void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET intervalstyle = postgres
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, p.problem, p.advice, 'idempotency_invalid_argument'::text)
      FROM (SELECT v.problem, v.advice
              FROM pg_catalog.unnest(reset) AS r
             CROSS JOIN LATERAL (VALUES
        (1, r IS NULL OR NOT (pg_catalog.to_jsonb(given) OPERATOR(pg_catalog.-) 'operation') OPERATOR(pg_catalog.?) r,
            'reset must name settings of a contract', 'The settings are the arguments of alter_operation().'),
        (2, (pg_catalog.to_jsonb(given) OPERATOR(pg_catalog.->) r) OPERATOR(pg_catalog.<>) 'null',
            'a setting cannot be both set and reset', 'Pass the setting either as an argument or in reset.')
                   ) AS v (n, is_so, problem, advice)
             WHERE v.is_so
             ORDER BY v.n
             LIMIT 1) AS p;
    SELECT @extschema@.idempotency_raise('22023'::text, 'operation must not be null'::text, 'Pass a name and a version, as in place-order:v1.'::text, 'idempotency_invalid_argument'::text)
     WHERE is_new AND (given).operation IS NULL;
    -- An existing contract is not changed, so that a migration can be repeated.
    INSERT INTO @extschema@.operation_contract SELECT (given).*
     WHERE is_new AND NOT EXISTS (SELECT FROM @extschema@.operation_contract AS c WHERE c.operation OPERATOR(pg_catalog.=) (given).operation)
        ON CONFLICT (operation) DO NOTHING;
    SELECT @extschema@.idempotency_raise('42710'::text, pg_catalog.format('operation is already defined with other settings: %s', d.names),
               'Change it with alter_operation(), or define a new version.'::text, 'idempotency_invalid_argument'::text)
      FROM (SELECT pg_catalog.string_agg(s.key, ', ' ORDER BY s.key COLLATE pg_catalog."C") AS names
              FROM @extschema@.operation_contract AS c
             CROSS JOIN LATERAL pg_catalog.jsonb_each(pg_catalog.to_jsonb(c)) AS s
             WHERE is_new AND c.operation OPERATOR(pg_catalog.=) (given).operation
               AND s.value OPERATOR(pg_catalog.<>) (pg_catalog.to_jsonb(given) OPERATOR(pg_catalog.->) s.key)) AS d
     WHERE d.names IS NOT NULL;
    SELECT @extschema@.idempotency_raise('42704'::text, 'operation is not defined'::text, 'Define it with define_operation().'::text, 'idempotency_invalid_argument'::text)
     WHERE CASE WHEN NOT is_new THEN NOT @extschema@.idempotency_change_contract((given).operation,
               COALESCE((SELECT pg_catalog.jsonb_object_agg(r, NULL::pg_catalog.text) FROM pg_catalog.unnest(reset) AS r), '{}')
               OPERATOR(pg_catalog.||) @extschema@.idempotency_contract_settings(given)
               -- JSON null would count as not passed; false is rejected like every value that is not an object.
               OPERATOR(pg_catalog.||) CASE WHEN (given).default_values OPERATOR(pg_catalog.=) 'null'
                                            THEN '{"default_values": false}' ELSE '{}' END::pg_catalog.jsonb) END;
END;

CREATE FUNCTION @extschema@.idempotency_keep_local() RETURNS pg_catalog.trigger
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    is_kept pg_catalog.bool := true;
BEGIN
    -- Somebody's own session may have that session_replication_role as well: what it writes is this server's.
    IF EXISTS (SELECT FROM pg_catalog.pg_stat_get_subscription(NULL) AS s WHERE s.pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()) THEN
        IF TG_NARGS OPERATOR(pg_catalog.>) 0 THEN
            EXECUTE pg_catalog.format('SELECT EXISTS (SELECT FROM %s)', TG_RELID::pg_catalog.regclass) INTO is_kept;
        END IF;
        IF is_kept THEN
            RETURN NULL;
        END IF;
    END IF;
    RETURN COALESCE(NEW, OLD);
END
$function$;

CREATE TRIGGER idempotency_provider_secret_replicated
    BEFORE INSERT ON @extschema@.idempotency_provider_secret
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_keep_local('where there is one');
ALTER TABLE @extschema@.idempotency_provider_secret ENABLE REPLICA TRIGGER idempotency_provider_secret_replicated;

CREATE FUNCTION @extschema@.retry_attempt(
    scope pg_catalog.text,
    operation pg_catalog.text,
    request_key pg_catalog.text,
    token pg_catalog.uuid,
    note pg_catalog.text DEFAULT NULL
) RETURNS @extschema@.idempotency_attempt
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_retry_attempt_0_2';

CREATE OR REPLACE FUNCTION @extschema@.idempotency_require_subscriber(
    name pg_catalog.text,
    other pg_catalog.text,
    problem pg_catalog.text
) RETURNS pg_catalog.void
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, problem, 'Pass a value for every argument.'::text, 'idempotency_invalid_argument'::text)
     WHERE other IS NULL;
    SELECT @extschema@.idempotency_raise('22023'::text, 'the name of a subscriber must have 1 to 255 bytes and must not be blank'::text,
               'Pass the name that its consumers pass.'::text, 'idempotency_invalid_argument'::text)
     WHERE NOT COALESCE(pg_catalog.octet_length(name) OPERATOR(pg_catalog.<=) 255 AND name OPERATOR(pg_catalog.~) '[^ \t\n\f\r]', false);
    SELECT @extschema@.idempotency_raise('55000'::text, 'the history of a subscriber can only be changed at isolation level READ COMMITTED'::text,
               'An older snapshot lacks the messages that its consumers have applied since, which would be applied again.'::text, 'idempotency_wrong_state'::text)
     WHERE pg_catalog.current_setting('transaction_isolation') OPERATOR(pg_catalog.=) ANY (ARRAY['repeatable read', 'serializable']);
END;

CREATE FUNCTION @extschema@.idempotency_require_columns(
    query pg_catalog.text,
    query_path pg_catalog.text,
    columns pg_catalog.text[],
    max_rows pg_catalog.int4 DEFAULT NULL
) RETURNS pg_catalog.void
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    n pg_catalog.record;
BEGIN
    PERFORM pg_catalog.set_config('search_path', query_path, true);
    -- As a cursor it can be one statement only.
    FOR n IN EXECUTE pg_catalog.format(E'SELECT pg_catalog.count(%s) FROM (SELECT * FROM (%s\n) AS q LIMIT %L) AS q (%s)',
        pg_catalog.array_to_string(columns, '), pg_catalog.count('), query, max_rows,
        pg_catalog.regexp_replace(pg_catalog.array_to_string(columns, ', '), '::[^,]*', '', 'g')) LOOP
    END LOOP;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.find_import_conflicts(
    subscriber pg_catalog.text,
    query pg_catalog.text,
    query_path pg_catalog.text DEFAULT pg_catalog.current_setting('search_path')
) RETURNS TABLE (
    message_id pg_catalog.text,
    conflict pg_catalog.text
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_subscriber(subscriber, query, 'query must not be null'::text);
    SELECT @extschema@.idempotency_require_columns(query, query_path, ARRAY['message_id::pg_catalog.text', 'accepted_at::pg_catalog.timestamptz'], NULL::int4);
    SELECT h.message_id, h.conflict
      FROM @extschema@.idempotency_read_history(subscriber, query, query_path) AS h
     WHERE h.conflict IS NOT NULL
     ORDER BY h.message_id COLLATE pg_catalog."C", h.conflict COLLATE pg_catalog."C";
END;

CREATE OR REPLACE FUNCTION @extschema@.import_messages(
    subscriber pg_catalog.text,
    query pg_catalog.text,
    query_path pg_catalog.text DEFAULT pg_catalog.current_setting('search_path')
) RETURNS pg_catalog.int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_subscriber(subscriber, query, 'query must not be null'::text);
    SELECT @extschema@.idempotency_require_columns(query, query_path, ARRAY['message_id::pg_catalog.text', 'accepted_at::pg_catalog.timestamptz'], NULL::int4);
    SELECT i.written
      FROM @extschema@.idempotency_import_history(subscriber, query, query_path) AS i
     WHERE (SELECT @extschema@.idempotency_raise('22023'::text,
                       pg_catalog.format('no message was imported: %s of them cannot be imported', i.conflicts),
                       'find_import_conflicts() lists them, with the reason.'::text, 'idempotency_invalid_argument'::text)
             WHERE i.conflicts OPERATOR(pg_catalog.>) 0) IS NULL
       AND (SELECT @extschema@.idempotency_raise('40001'::text, 'a message was accepted during the import'::text,
                       'Stop the consumers of this subscriber, and import again.'::text, NULL::text)
             WHERE i.conflicts OPERATOR(pg_catalog.=) 0 AND i.written OPERATOR(pg_catalog.<) i.new) IS NULL;
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_rename_history(
    subscriber pg_catalog.text,
    new_name pg_catalog.text
) RETURNS pg_catalog.int8
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
    tables CONSTANT pg_catalog.text[] := ARRAY['processed_message', 'accepted_message', 'accepted_position'];
    table_name pg_catalog.text;
    is_taken pg_catalog.bool;
    renamed pg_catalog.int8;
    total pg_catalog.int8 := 0;
BEGIN
    IF pg_catalog.current_setting('transaction_read_only')::pg_catalog.bool THEN
        -- Before any wait, in the server's own words.
        EXECUTE pg_catalog.format('SELECT %s.idempotency_raise($1, $2, $3, NULL)', schema)
          USING '25006', 'cannot execute UPDATE in a read-only transaction', 'Rename the subscriber on the primary.';
    END IF;
    -- What is being applied in its name at this moment goes with it, and so does what waits for that: a call
    -- that has only looked yet would find the old name free.
    FOREACH table_name IN ARRAY tables LOOP
        EXECUTE pg_catalog.format('LOCK TABLE %s.%I IN ACCESS EXCLUSIVE MODE', schema, table_name);
    END LOOP;
    FOREACH table_name IN ARRAY tables LOOP
        EXECUTE pg_catalog.format('SELECT EXISTS (SELECT FROM %s.%I AS r WHERE r.subscriber OPERATOR(pg_catalog.=) $1)', schema, table_name)
           INTO is_taken USING new_name;
        IF is_taken THEN
            RETURN NULL;
        END IF;
    END LOOP;
    FOREACH table_name IN ARRAY tables LOOP
        EXECUTE pg_catalog.format('UPDATE %s.%I AS r SET subscriber = $2%s WHERE r.subscriber OPERATOR(pg_catalog.=) $1', schema, table_name,
            -- The name went into a digest, and what that was made of is not there any more.
            COALESCE(CASE table_name WHEN 'accepted_message' THEN $set$, comparison =
                CASE WHEN r.comparison OPERATOR(pg_catalog.?) 'digest' AND NOT r.comparison OPERATOR(pg_catalog.?) 'digest_scope'
                     THEN r.comparison OPERATOR(pg_catalog.||) pg_catalog.jsonb_build_object('digest_scope', r.subscriber)
                     ELSE r.comparison END$set$ END, '')
            -- The row will not tell any more that a late transaction has made it.
            OPERATOR(pg_catalog.||) pg_catalog.format($set$, %1$I = GREATEST(r.%1$I, (
                SELECT pg_catalog.max(COALESCE(l.seen_at, pg_catalog.clock_timestamp()))
                  FROM %2$s.idempotency_late_transaction AS l
                 WHERE l.transaction_id OPERATOR(pg_catalog.=) r.xmin
                    OR l.last_transaction_id IS NOT NULL
                   AND pg_catalog.int8range(l.transaction_id::pg_catalog.text::pg_catalog.int8, l.last_transaction_id::pg_catalog.text::pg_catalog.int8, '[]')
                       OPERATOR(pg_catalog.@>) r.xmin::pg_catalog.text::pg_catalog.int8))$set$,
                CASE table_name WHEN 'processed_message' THEN 'processed_at' ELSE 'accepted_at' END, schema))
          USING subscriber, new_name;
        GET DIAGNOSTICS renamed = ROW_COUNT;
        total := total OPERATOR(pg_catalog.+) renamed;
    END LOOP;
    RETURN total;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_imported(
    scope pg_catalog.text,
    operation pg_catalog.text,
    request_key pg_catalog.text,
    request pg_catalog.jsonb,
    response pg_catalog.jsonb,
    http_status pg_catalog.int4,
    OUT conflict pg_catalog.text,
    OUT is_held pg_catalog.bool,
    OUT kept_request pg_catalog.jsonb,
    OUT comparison pg_catalog.jsonb,
    OUT kept_response pg_catalog.jsonb
) RETURNS pg_catalog.record
LANGUAGE c VOLATILE PARALLEL UNSAFE
AS 'MODULE_PATHNAME', 'idempotency_imported_0_2';

CREATE FUNCTION @extschema@.idempotency_read_requests(
    operation pg_catalog.text,
    query pg_catalog.text,
    query_path pg_catalog.text,
    max_rows pg_catalog.int4,
    OUT scope pg_catalog.text,
    OUT request_key pg_catalog.text,
    OUT request pg_catalog.jsonb,
    OUT comparison pg_catalog.jsonb,
    OUT response pg_catalog.jsonb,
    OUT http_status pg_catalog.int4,
    OUT created_at pg_catalog.timestamptz,
    OUT conflict pg_catalog.text
) RETURNS SETOF pg_catalog.record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
BEGIN
    PERFORM pg_catalog.set_config('search_path', query_path, true);
    -- The whole query is read for keys that come more than once; bodies are read of as many rows as are asked for.
    RETURN QUERY EXECUTE pg_catalog.format($statement$
        WITH given AS NOT MATERIALIZED (
            SELECT q.scope::pg_catalog.text COLLATE pg_catalog."C" AS scope, q.request_key::pg_catalog.text COLLATE pg_catalog."C" AS request_key,
                   q.request::pg_catalog.jsonb AS request, q.response::pg_catalog.jsonb AS response,
                   COALESCE(q.http_status::pg_catalog.int4, 200) AS http_status, q.created_at::pg_catalog.timestamptz AS created_at
              FROM (%s
                   ) AS q (scope, request_key, request, response, http_status, created_at)
        ), repeated AS MATERIALIZED (
            SELECT g.scope, g.request_key FROM given AS g GROUP BY g.scope, g.request_key HAVING pg_catalog.count(*) OPERATOR(pg_catalog.>) 1
        ), read AS MATERIALIZED (
            SELECT g.scope, g.request_key, g.http_status, g.created_at, g.request IS NULL AS is_unknown, g.response IS NULL AS is_unanswered,
                   i.conflict, i.kept_request AS request, i.comparison, i.kept_response AS response
              FROM (SELECT o.* FROM given AS o
                     WHERE NOT EXISTS (SELECT FROM %s.idempotency_record AS r
                                        WHERE r.scope OPERATOR(pg_catalog.=) o.scope AND r.operation OPERATOR(pg_catalog.=) $1
                                          AND r.request_key OPERATOR(pg_catalog.=) o.request_key)
                    OFFSET 0) AS g
             CROSS JOIN LATERAL %2$s.idempotency_imported(g.scope, $1, g.request_key, g.request, g.response, g.http_status) AS i
             WHERE $2 IS NULL OR NOT (g.response IS NULL OR COALESCE(i.is_held, false))
             LIMIT $2
        )
        SELECT g.scope, g.request_key, g.request,
               -- A request that is not known is not compared, as under a contract that keeps nothing.
               CASE WHEN g.is_unknown THEN '{"version": 1, "nothing": true}' ELSE g.comparison END,
               g.response, g.http_status, g.created_at,
               CASE WHEN g.is_unanswered THEN 'it has no response'
                    WHEN g.conflict IS NOT NULL THEN g.conflict
                    WHEN EXISTS (SELECT FROM repeated AS r WHERE r.scope OPERATOR(pg_catalog.=) g.scope AND r.request_key OPERATOR(pg_catalog.=) g.request_key)
                         THEN 'its key comes more than once'
                    WHEN NOT COALESCE(pg_catalog.isfinite(g.created_at)
                                      AND g.created_at OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp(), false)
                         THEN 'its time is missing or has not come' END
          FROM read AS g
    $statement$, query, schema) USING operation, max_rows;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_write_requests(
    operation pg_catalog.text,
    query pg_catalog.text,
    max_rows pg_catalog.int4,
    query_path pg_catalog.text,
    OUT conflicts pg_catalog.int8,
    OUT written pg_catalog.int8
) RETURNS pg_catalog.record
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
SET lock_timeout = '100ms'
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
    rounds_left pg_catalog.int4 := 10;
    looked_at pg_catalog.int8;
    left_out pg_catalog.int8;
BEGIN
    LOOP
        -- Keys that somebody is at work on are left out. Where a call comes between the look and the insert, the
        -- timeout ends the wait for it, and all is looked at again.
        BEGIN
            EXECUTE pg_catalog.format($statement$
                WITH history AS MATERIALIZED (
                    SELECT h.* FROM %1$s.idempotency_read_requests($1, $2, $3, $4) AS h
                ), written AS (
                    INSERT INTO %1$s.idempotency_record (scope, operation, request_key, state, request, comparison, response, http_status, created_at, completed_at)
                    SELECT h.scope, $1, h.request_key, 'completed', h.request, h.comparison, h.response, h.http_status, h.created_at, h.created_at
                      FROM history AS h
                     WHERE NOT EXISTS (SELECT FROM history AS c WHERE c.conflict IS NOT NULL)
                     ORDER BY h.scope, h.request_key
                        ON CONFLICT (scope, operation, request_key) DO NOTHING
                    RETURNING true
                )
                SELECT (SELECT pg_catalog.count(*) FROM history AS h WHERE h.conflict IS NOT NULL), (SELECT pg_catalog.count(*) FROM written),
                       (SELECT pg_catalog.count(*) FROM history)
            $statement$, schema) INTO conflicts, written, looked_at USING operation, query, query_path, max_rows;
            -- Calls have recorded all of them since the look: 0 would say that there is nothing more.
            IF conflicts OPERATOR(pg_catalog.=) 0 AND written OPERATOR(pg_catalog.=) 0 AND looked_at OPERATOR(pg_catalog.>) 0
               AND rounds_left OPERATOR(pg_catalog.>) 1 THEN
                rounds_left := rounds_left OPERATOR(pg_catalog.-) 1;
                CONTINUE;
            END IF;
            IF conflicts OPERATOR(pg_catalog.=) 0 AND written OPERATOR(pg_catalog.=) 0 THEN
                EXECUTE pg_catalog.format('SELECT pg_catalog.count(*) FROM %s.idempotency_read_requests($1, $2, $3, NULL)', schema)
                   INTO left_out USING operation, query, query_path;
            END IF;
            IF left_out OPERATOR(pg_catalog.>) 0 THEN
                EXECUTE pg_catalog.format('SELECT %s.idempotency_raise($1, $2, $3)', schema)
                  USING '01000', pg_catalog.format('requests skipped because they have no response or a transaction holds their key: %s', left_out),
                        'Import again once they are finished. find_request_import_conflicts() lists those without a response.';
            END IF;
            RETURN;
        EXCEPTION WHEN lock_not_available THEN
            rounds_left := rounds_left OPERATOR(pg_catalog.-) 1;
            IF rounds_left OPERATOR(pg_catalog.=) 0 THEN
                RAISE;
            END IF;
        END;
    END LOOP;
END
$function$;

CREATE FUNCTION @extschema@.idempotency_require_import(
    operation pg_catalog.text,
    query pg_catalog.text,
    query_path pg_catalog.text,
    max_rows pg_catalog.int4
) RETURNS pg_catalog.void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, 'query must not be null'::text, 'Pass a value for every argument.'::text, 'idempotency_invalid_argument'::text)
     WHERE query IS NULL;
    -- With a valid request, so that a conflict can only come from the operation.
    SELECT @extschema@.idempotency_raise('22023'::text, i.conflict, 'Name an operation of your own, as in place-order:v1.'::text, 'idempotency_invalid_argument'::text)
      FROM @extschema@.idempotency_imported('-'::text, operation, '-'::text, NULL::jsonb, '0'::jsonb, 200) AS i
     WHERE i.conflict IS NOT NULL;
    SELECT @extschema@.idempotency_require_columns(query, query_path, ARRAY['scope::pg_catalog.text', 'request_key::pg_catalog.text',
        'request::pg_catalog.jsonb', 'response::pg_catalog.jsonb', 'http_status::pg_catalog.int4', 'created_at::pg_catalog.timestamptz'], max_rows);
END;

CREATE FUNCTION @extschema@.find_request_import_conflicts(
    operation pg_catalog.text,
    query pg_catalog.text,
    query_path pg_catalog.text DEFAULT pg_catalog.current_setting('search_path')
) RETURNS TABLE (
    scope pg_catalog.text,
    request_key pg_catalog.text,
    conflict pg_catalog.text
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_import(operation, query, query_path, NULL::int4);
    SELECT r.scope, r.request_key, r.conflict
      FROM @extschema@.idempotency_read_requests(operation, query, query_path, NULL::int4) AS r
     WHERE r.conflict IS NOT NULL
     ORDER BY r.scope COLLATE pg_catalog."C", r.request_key COLLATE pg_catalog."C", r.conflict COLLATE pg_catalog."C";
END;

CREATE FUNCTION @extschema@.import_requests(
    operation pg_catalog.text,
    query pg_catalog.text,
    max_rows pg_catalog.int4 DEFAULT 10000,
    query_path pg_catalog.text DEFAULT pg_catalog.current_setting('search_path')
) RETURNS pg_catalog.int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_import(operation, query, query_path, 0);
    SELECT @extschema@.idempotency_raise('22023'::text, 'max_rows must be at least 1'::text, 'Pass how many records one transaction may import, such as 10000.'::text, 'idempotency_invalid_argument'::text)
     WHERE COALESCE(max_rows, 0) OPERATOR(pg_catalog.<) 1;
    SELECT w.written
      FROM @extschema@.idempotency_write_requests(operation, query, max_rows, query_path) AS w
     WHERE (SELECT @extschema@.idempotency_raise('22023'::text,
                       pg_catalog.format('no request was imported: %s of them cannot be imported', w.conflicts),
                       'find_request_import_conflicts() lists them, with the reason.'::text, 'idempotency_invalid_argument'::text)
             WHERE w.conflicts OPERATOR(pg_catalog.>) 0) IS NULL;
END;

ALTER TABLE @extschema@.idempotency_late_transaction ADD COLUMN last_transaction_id pg_catalog.xid;

CREATE INDEX idempotency_late_transaction_range_idx ON @extschema@.idempotency_late_transaction USING gist (
    pg_catalog.int8range(transaction_id::pg_catalog.text::pg_catalog.int8, last_transaction_id::pg_catalog.text::pg_catalog.int8, '[]'))
 WHERE last_transaction_id IS NOT NULL;

CREATE TRIGGER idempotency_late_transaction_replicated
    BEFORE INSERT OR UPDATE OR DELETE ON @extschema@.idempotency_late_transaction
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_keep_local();
ALTER TABLE @extschema@.idempotency_late_transaction ENABLE REPLICA TRIGGER idempotency_late_transaction_replicated;

CREATE TRIGGER idempotency_purge_state_replicated
    BEFORE INSERT OR UPDATE OR DELETE ON @extschema@.idempotency_purge_state
    FOR EACH ROW EXECUTE FUNCTION @extschema@.idempotency_keep_local();
ALTER TABLE @extschema@.idempotency_purge_state ENABLE REPLICA TRIGGER idempotency_purge_state_replicated;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_begin_round() RETURNS pg_catalog.int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    -- By name, since a table may have been replaced by another, such as a partitioned one.
    WITH relation AS (
        SELECT COALESCE(p.relid, c.oid) AS oid
          FROM pg_catalog.pg_extension AS e
          JOIN pg_catalog.pg_class AS c ON c.relnamespace OPERATOR(pg_catalog.=) e.extnamespace
          JOIN @extschema@.idempotency_record_tables() AS t ON t.table_name OPERATOR(pg_catalog.=) c.relname
          LEFT JOIN LATERAL pg_catalog.pg_partition_tree(c.oid) AS p ON p.isleaf
         WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency'
    ), dropped AS (
        DELETE FROM @extschema@.idempotency_purge_state WHERE relation::pg_catalog.oid OPERATOR(pg_catalog.<>) ALL (SELECT r.oid FROM relation AS r)
    )
    INSERT INTO @extschema@.idempotency_purge_state (relation)
    SELECT r.oid FROM relation AS r
     WHERE r.oid OPERATOR(pg_catalog.<>) ALL (SELECT p.relation::pg_catalog.oid FROM @extschema@.idempotency_purge_state AS p)
     ORDER BY r.oid
        ON CONFLICT DO NOTHING;
    -- Prepared transactions that have committed are merged into one row, so that their number does not grow. Transaction
    -- IDs wrap around at 2^32: no range spans more than half of them. Rows that another purge has locked are skipped, and
    -- their records are not purged yet.
    WITH committed AS (
        DELETE FROM @extschema@.idempotency_late_transaction
         WHERE ctid OPERATOR(pg_catalog.=) ANY (ARRAY(
                   SELECT l.ctid FROM @extschema@.idempotency_late_transaction AS l WHERE l.seen_at IS NULL FOR UPDATE SKIP LOCKED))
        RETURNING transaction_id::pg_catalog.text::pg_catalog.int8 AS first, COALESCE(last_transaction_id, transaction_id)::pg_catalog.text::pg_catalog.int8 AS last
    )
    INSERT INTO @extschema@.idempotency_late_transaction (transaction_id, last_transaction_id, seen_at)
    SELECT pg_catalog.min(c.first)::pg_catalog.text::pg_catalog.xid,
           CASE WHEN pg_catalog.max(c.last) OPERATOR(pg_catalog.>) pg_catalog.min(c.first)
                THEN pg_catalog.max(c.last)::pg_catalog.text::pg_catalog.xid END,
           pg_catalog.clock_timestamp()
      FROM committed AS c GROUP BY c.first OPERATOR(pg_catalog.>>) 31;
    -- A row is obsolete when every current retention has passed since. It is kept for at least a year, in case that a
    -- retention is set or extended.
    DELETE FROM @extschema@.idempotency_late_transaction
     WHERE ctid OPERATOR(pg_catalog.=) ANY (ARRAY(
               SELECT l.ctid FROM @extschema@.idempotency_late_transaction AS l
                WHERE l.seen_at OPERATOR(pg_catalog.<) (
                          SELECT LEAST(pg_catalog.min(e.expired_before), @extschema@.idempotency_before('1 year'::pg_catalog.interval, '0'::interval))
                            FROM @extschema@.idempotency_expiry() AS e)
                  FOR UPDATE SKIP LOCKED));
    SELECT COALESCE(pg_catalog.max(p.round), 0) OPERATOR(pg_catalog.+) 1 FROM @extschema@.idempotency_purge_state AS p;
END;

ALTER TABLE @extschema@.idempotency_grant DROP CONSTRAINT IF EXISTS idempotency_grant_access_check;
ALTER TABLE @extschema@.idempotency_grant ADD CONSTRAINT idempotency_grant_access_check
    CHECK (access OPERATOR(pg_catalog.=) ANY (ARRAY['use', 'read', 'support', 'operate']));

CREATE OR REPLACE FUNCTION @extschema@.idempotency_privilege(
    OUT access pg_catalog.text,
    OUT privilege pg_catalog.text
) RETURNS SETOF pg_catalog.record
LANGUAGE sql STABLE PARALLEL SAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT a.access, o.privilege
      FROM (VALUES
        ('use', 'debit_once'),
        ('use', 'debit_request'),
        ('use', 'consume_once'),
        ('use', 'accept_message'),
        ('use', 'accept_messages'),
        ('use', 'accept_position'),
        ('use', 'accept_positions'),
        ('use', 'find_position'),
        ('use', 'consume_batch'),
        ('use', 'run_once'),
        ('use', 'run_sql_once'),
        ('use', 'reserve_request'),
        ('use', 'complete_request'),
        ('use', 'refuse_request'),
        ('use', 'find_request'),
        ('use', 'abandon_request'),
        ('use', 'current_request'),
        ('use', 'begin_attempt'),
        ('use', 'renew_attempt'),
        ('use', 'checkpoint_attempt'),
        ('use', 'complete_attempt'),
        ('use', 'refuse_attempt'),
        ('use', 'mark_attempt_unknown'),
        ('use', 'release_attempt'),
        ('use', 'retry_attempt'),
        ('use', 'find_attempt'),
        ('use', 'idempotency_last_table_access'),
        ('use', 'idempotency_latest_access'),
        ('read', 'find_attempt'),
        ('operate', 'find_attempt'),
        ('operate', 'reconcile_attempt'),
        ('operate', 'claim_stale_attempts'),
        ('read', 'idempotency_operations'),
        ('read', 'idempotency_built_in_operations'),
        ('read', 'idempotency_contract_defaults'),
        ('read', 'idempotency_contract_settings'),
        ('read', 'idempotency_has_access'),
        ('read', 'idempotency_before'),
        ('read', 'idempotency_fate'),
        ('read', 'idempotency_debit_state'),
        ('read', 'idempotency_credit_state'),
        ('read', 'idempotency_acceptance_state'),
        ('read', 'idempotency_sees_account'),
        ('read', 'idempotency_counters'),
        ('read', 'idempotency_next_statement'),
        ('read', 'idempotency_keys'),
        ('read', 'idempotency_attention'),
        ('read', 'idempotency_metrics'),
        ('read', 'idempotency_look'),
        ('read', 'explain_request'),
        ('operate', 'idempotency_operations'),
        ('operate', 'idempotency_built_in_operations'),
        ('operate', 'idempotency_contract_defaults'),
        ('operate', 'idempotency_contract_settings'),
        ('operate', 'purge_idempotency'),
        ('operate', 'purge_idempotency_batch'),
        ('operate', 'idempotency_purge_progress'),
        ('operate', 'forget_scope'),
        ('operate', 'forget_request'),
        ('operate', 'idempotency_has_access'),
        ('operate', 'idempotency_before'),
        ('operate', 'idempotency_fate'),
        ('operate', 'idempotency_debit_state'),
        ('operate', 'idempotency_credit_state'),
        ('operate', 'idempotency_acceptance_state'),
        ('operate', 'idempotency_sees_account'),
        ('operate', 'idempotency_counters'),
        ('operate', 'idempotency_next_statement'),
        ('operate', 'idempotency_keys'),
        ('operate', 'idempotency_attention'),
        ('operate', 'idempotency_metrics'),
        ('operate', 'idempotency_look'),
        ('operate', 'explain_request')
           ) AS l (access, name)
      JOIN @extschema@.idempotency_object() AS o ON o.name OPERATOR(pg_catalog.=) l.name
     -- Access support includes the privileges of read; the views show it more.
     CROSS JOIN LATERAL (SELECT l.access UNION ALL SELECT 'support' WHERE l.access OPERATOR(pg_catalog.=) 'read') AS a (access);
END;

CREATE OR REPLACE FUNCTION @extschema@.grant_idempotency(
    role pg_catalog.regrole,
    access pg_catalog.text,
    scopes pg_catalog.text[] DEFAULT NULL,
    scope_setting pg_catalog.text DEFAULT NULL
) RETURNS pg_catalog.void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text, p.problem, p.advice, 'idempotency_invalid_argument'::text)
      FROM (SELECT v.problem, v.advice
              FROM (VALUES
        (1, NOT EXISTS (SELECT FROM pg_catalog.pg_roles AS r
                         WHERE r.oid OPERATOR(pg_catalog.=) grant_idempotency.role::pg_catalog.oid),
            'role must be an existing role', 'Name the role that the application connects as.'),
        (2, access IS NULL OR access OPERATOR(pg_catalog.<>) ALL (ARRAY['use', 'read', 'support', 'operate']),
            'access must be use, read, support or operate', 'use: call the functions; read: read the views; support: with requests and responses; operate: also reconcile and purge.'),
        (3, (scopes IS NULL) OPERATOR(pg_catalog.=) (scope_setting IS NULL),
            'exactly one of scopes and scope_setting is required',
            'Pass scopes => ''{*}'' for a trusted application that authenticates its own callers.'),
        (4, pg_catalog.array_ndims(scopes) OPERATOR(pg_catalog.>) 1,
            'scopes must be a one-dimensional array', 'Pass scopes => ''{a,b}''.'),
        (5, pg_catalog.cardinality(scopes) OPERATOR(pg_catalog.=) 0
            OR (SELECT pg_catalog.bool_or(s IS NULL OR s OPERATOR(pg_catalog.=) '') FROM pg_catalog.unnest(scopes) AS s),
            'scopes must contain at least one scope, and none that is null or empty', 'Pass scopes => ''{*}'' for every scope.'),
        (6, '*' OPERATOR(pg_catalog.=) ANY (scopes) AND pg_catalog.cardinality(scopes) OPERATOR(pg_catalog.>) 1,
            'scopes must not contain both * and single scopes', 'Pass either scopes => ''{*}'' or the scopes by name.'),
        (7, (SELECT pg_catalog.bool_or(pg_catalog.octet_length(s) OPERATOR(pg_catalog.>) 255)
               FROM pg_catalog.unnest(scopes) AS s),
            'a scope is too long: at most 255 bytes are allowed',
            'Use a shorter identity, such as a UUID or a digest of the long one.'),
        (8, scope_setting OPERATOR(pg_catalog.!~) '^[A-Za-z_][A-Za-z0-9_$]*([.][A-Za-z_][A-Za-z0-9_$]*)+$'
            OR scope_setting OPERATOR(pg_catalog.~~*) 'idempotency.%',
            'scope_setting must be the name of a custom configuration parameter',
            'Such a name has a dot, as in app.tenant_id.')
                   ) AS v (n, is_so, problem, advice)
             WHERE v.is_so
             ORDER BY v.n
             LIMIT 1) AS p;
    -- Serialized, since all grants update the same rows of the system catalog.
    SELECT @extschema@.idempotency_execute(ARRAY[pg_catalog.format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
        '@extschema@.idempotency_grant'::pg_catalog.regclass)]);
    INSERT INTO @extschema@.idempotency_grant VALUES (role, access, scopes, scope_setting)
        ON CONFLICT (role, access) DO UPDATE SET scopes = EXCLUDED.scopes, scope_setting = EXCLUDED.scope_setting;
    SELECT @extschema@.idempotency_sync_privileges(role);
END;

CREATE OR REPLACE FUNCTION @extschema@.revoke_idempotency(
    role pg_catalog.regrole,
    access pg_catalog.text DEFAULT NULL
) RETURNS pg_catalog.void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_owner();
    SELECT @extschema@.idempotency_raise('22023'::text,
               CASE WHEN role IS NULL THEN 'role must not be null' ELSE 'access must be use, read, support or operate' END,
               'Pass an existing role, and the access to revoke, or none to revoke all.'::text, 'idempotency_invalid_argument'::text)
     WHERE role IS NULL OR access OPERATOR(pg_catalog.<>) ALL (ARRAY['use', 'read', 'support', 'operate']);
    -- Serialized, since all grants update the same rows of the system catalog.
    SELECT @extschema@.idempotency_execute(ARRAY[pg_catalog.format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
        '@extschema@.idempotency_grant'::pg_catalog.regclass)]);
    DELETE FROM @extschema@.idempotency_grant AS g
     WHERE g.role OPERATOR(pg_catalog.=) revoke_idempotency.role
       AND (revoke_idempotency.access IS NULL OR g.access OPERATOR(pg_catalog.=) revoke_idempotency.access);
    SELECT @extschema@.idempotency_sync_privileges(role);
END;

CREATE OR REPLACE VIEW @extschema@.idempotency_keys WITH (security_barrier) AS
    SELECT k.scope, k.operation, k.request_key, k.state, k.created_at, k.completed_at,
           CASE WHEN k.state OPERATOR(pg_catalog.=) ANY (ARRAY['completed', 'refused'])
                     AND pg_catalog.date_part('epoch', c.retention) OPERATOR(pg_catalog.<) 9.2e12::pg_catalog.float8
                THEN k.completed_at OPERATOR(pg_catalog.+) pg_catalog.make_interval(secs => pg_catalog.date_part('epoch', c.retention))
           END AS expires_at,
           k.http_status, k.sqlstate, k.attempt, k.lease_until, k.recovery_point,
           CASE WHEN s.supports THEN k.request END AS request,
           CASE WHEN s.supports THEN k.response END AS response,
           CASE WHEN s.supports THEN k.message END AS message,
           CASE WHEN s.supports THEN k.detail END AS detail,
           CASE WHEN s.supports THEN k.hint END AS hint,
           CASE WHEN o.operates THEN k.token END AS token,
           CASE WHEN s.supports THEN k.recovery_data END AS recovery_data,
           CASE WHEN s.supports THEN k.provider_key END AS provider_key
      FROM (SELECT r.scope, r.operation, r.request_key, r.state, r.created_at, r.completed_at, r.http_status, r.sqlstate,
                   r.attempt, r.lease_until, r.recovery_point, r.request, r.response, r.message, r.detail, r.hint,
                   r.token, r.recovery_data, r.provider_key
              FROM @extschema@.idempotency_record AS r
            UNION ALL
            SELECT r.account_id::pg_catalog.text COLLATE pg_catalog."C", 'debit:v1'::pg_catalog.text COLLATE pg_catalog."C", r.request_key,
                   s.state COLLATE pg_catalog."C", r.created_at,
                   CASE WHEN s.state OPERATOR(pg_catalog.<>) 'pending' THEN r.created_at END,
                   CASE WHEN s.state OPERATOR(pg_catalog.=) 'completed' THEN 200 END, NULL,
                   NULL, NULL, NULL,
                   CASE WHEN s.state OPERATOR(pg_catalog.=) ANY (ARRAY['pending', 'completed']) THEN r.request END,
                   CASE WHEN s.state OPERATOR(pg_catalog.=) 'completed' THEN r.response END,
                   NULL, NULL, NULL, NULL, NULL, NULL
              FROM @extschema@.request_result AS r
             CROSS JOIN LATERAL (SELECT @extschema@.idempotency_debit_state(r.request, r.response)) AS s (state)
             WHERE NOT (SELECT pg_catalog.row_security_active('@extschema@.account'::pg_catalog.regclass::pg_catalog.oid))
                OR @extschema@.idempotency_sees_account(r.account_id)
            UNION ALL
            SELECT r.subscriber, 'consume:v1'::pg_catalog.text COLLATE pg_catalog."C", r.message_id::pg_catalog.text COLLATE pg_catalog."C",
                   @extschema@.idempotency_credit_state(r.amount) COLLATE pg_catalog."C", r.processed_at, r.processed_at,
                   NULL, NULL, NULL, NULL, NULL,
                   pg_catalog.jsonb_build_object('account_id', r.account_id, 'amount', r.amount, 'message', r.message),
                   NULL, NULL, NULL, NULL, NULL, NULL, NULL
              FROM @extschema@.processed_message AS r
             WHERE NOT (SELECT pg_catalog.row_security_active('@extschema@.account'::pg_catalog.regclass::pg_catalog.oid))
                OR @extschema@.idempotency_sees_account(r.account_id)
            UNION ALL
            SELECT r.subscriber, 'accept:v1'::pg_catalog.text COLLATE pg_catalog."C", r.message_id,
                   s.state COLLATE pg_catalog."C", r.accepted_at, r.accepted_at,
                   NULL, NULL, NULL, NULL, NULL,
                   CASE WHEN s.state OPERATOR(pg_catalog.=) 'completed' THEN r.message END,
                   NULL, NULL, NULL, NULL, NULL, NULL, NULL
              FROM @extschema@.accepted_message AS r
             CROSS JOIN LATERAL (SELECT @extschema@.idempotency_acceptance_state(r.message, r.comparison)) AS s (state)) AS k
      LEFT JOIN @extschema@.operation_contract AS c ON c.operation OPERATOR(pg_catalog.=) k.operation
     CROSS JOIN LATERAL (SELECT (SELECT @extschema@.idempotency_has_access('operate'::text, NULL::text))
                                OR @extschema@.idempotency_has_access('operate'::text, k.scope)) AS o (operates)
     -- Sessions that began before the update to 0.2.0 do not know access support: it is not checked before it is granted.
     CROSS JOIN LATERAL (SELECT CASE WHEN o.operates THEN true
                                     WHEN EXISTS (SELECT FROM @extschema@.idempotency_grant AS g WHERE g.access OPERATOR(pg_catalog.=) 'support')
                                     THEN (SELECT @extschema@.idempotency_has_access('support'::text, NULL::text))
                                          OR @extschema@.idempotency_has_access('support'::text, k.scope) END) AS s (supports)
     WHERE (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
        OR @extschema@.idempotency_has_access('read'::text, k.scope);

CREATE OR REPLACE VIEW @extschema@.idempotency_estimate WITH (security_barrier) AS
    SELECT r.operation,
           pg_catalog.round(pg_catalog.sum(r.weight))::pg_catalog.int8 AS records,
           pg_catalog.round(COALESCE(pg_catalog.sum(r.weight) FILTER (WHERE d.due_since IS NOT NULL), 0))::pg_catalog.int8 AS expired_records,
           pg_catalog.min(d.due_since) AS expired_since,
           (pg_catalog.pg_total_relation_size(r.records)::pg_catalog.numeric
            OPERATOR(pg_catalog.*) pg_catalog.sum(r.size)
            OPERATOR(pg_catalog./) pg_catalog.sum(pg_catalog.sum(r.size)) OVER (PARTITION BY r.records))::pg_catalog.int8 AS size_bytes
      FROM (
            SELECT '@extschema@.idempotency_record'::pg_catalog.regclass, s.operation, s.state, s.completed_at, 100 OPERATOR(pg_catalog.+) COALESCE(pg_catalog.pg_column_size(s.request), 0)
                       OPERATOR(pg_catalog.+) COALESCE(pg_catalog.pg_column_size(s.response), 0),
                   GREATEST(1, pg_catalog.pg_relation_size('@extschema@.idempotency_record') OPERATOR(pg_catalog./) 8388608.0), s.xmin
              FROM @extschema@.idempotency_record AS s TABLESAMPLE pg_catalog.system
                   (LEAST(100, 838860800.0 OPERATOR(pg_catalog./) GREATEST(1, pg_catalog.pg_relation_size('@extschema@.idempotency_record')))) REPEATABLE (1)
            UNION ALL
            SELECT '@extschema@.request_result'::pg_catalog.regclass, s.operation, @extschema@.idempotency_debit_state(s.request, s.response), s.created_at, 1,
                   GREATEST(1, pg_catalog.pg_relation_size('@extschema@.request_result') OPERATOR(pg_catalog./) 8388608.0), s.xmin
              FROM @extschema@.request_result AS s TABLESAMPLE pg_catalog.system
                   (LEAST(100, 838860800.0 OPERATOR(pg_catalog./) GREATEST(1, pg_catalog.pg_relation_size('@extschema@.request_result')))) REPEATABLE (1)
            UNION ALL
            SELECT '@extschema@.processed_message'::pg_catalog.regclass, 'consume:v1'::pg_catalog.text COLLATE pg_catalog."C", @extschema@.idempotency_credit_state(s.amount), s.processed_at, 1,
                   GREATEST(1, pg_catalog.pg_relation_size('@extschema@.processed_message') OPERATOR(pg_catalog./) 8388608.0), s.xmin
              FROM @extschema@.processed_message AS s TABLESAMPLE pg_catalog.system
                   (LEAST(100, 838860800.0 OPERATOR(pg_catalog./) GREATEST(1, pg_catalog.pg_relation_size('@extschema@.processed_message')))) REPEATABLE (1)
            UNION ALL
            SELECT '@extschema@.accepted_message'::pg_catalog.regclass, 'accept:v1'::pg_catalog.text COLLATE pg_catalog."C", @extschema@.idempotency_acceptance_state(s.message, s.comparison), s.accepted_at, 1,
                   GREATEST(1, pg_catalog.pg_relation_size('@extschema@.accepted_message') OPERATOR(pg_catalog./) 8388608.0), s.xmin
              FROM @extschema@.accepted_message AS s TABLESAMPLE pg_catalog.system
                   (LEAST(100, 838860800.0 OPERATOR(pg_catalog./) GREATEST(1, pg_catalog.pg_relation_size('@extschema@.accepted_message')))) REPEATABLE (1)
           ) AS r (records, operation, state, completed_at, size, weight, made_by)
      LEFT JOIN (SELECT c.operation, @extschema@.idempotency_before(c.retention, '0'::interval) AS expired_before,
                        @extschema@.idempotency_before(c.retention, c.tombstone_retention) AS forgotten_before
                   FROM @extschema@.operation_contract AS c
                  WHERE c.retention IS NOT NULL
                 OFFSET 0) AS e ON e.operation OPERATOR(pg_catalog.=) r.operation
     -- Like a purge, which retains the records of late transactions for longer. A tombstone has another xmin than its record.
     CROSS JOIN LATERAL (SELECT CASE WHEN e.operation IS NULL OR r.state OPERATOR(pg_catalog.=) 'gone' THEN r.completed_at
                                     ELSE GREATEST(r.completed_at,
                                              -- On a standby the setting of the primary applies, and not its own.
                                              CASE WHEN pg_catalog.current_setting('track_commit_timestamp')::pg_catalog.bool
                                                        AND NOT pg_catalog.pg_is_in_recovery()
                                                   THEN pg_catalog.pg_xact_commit_timestamp(r.made_by) END,
                                              CASE WHEN EXISTS (SELECT FROM @extschema@.idempotency_late_transaction)
                                                   THEN (SELECT pg_catalog.max(COALESCE(l.seen_at, 'infinity')) FROM @extschema@.idempotency_late_transaction AS l
                                                          WHERE l.transaction_id OPERATOR(pg_catalog.=) r.made_by
                                                            OR l.last_transaction_id IS NOT NULL
                                                               AND pg_catalog.int8range(l.transaction_id::pg_catalog.text::pg_catalog.int8,
                                                                                        l.last_transaction_id::pg_catalog.text::pg_catalog.int8, '[]')
                                                                   OPERATOR(pg_catalog.@>) r.made_by::pg_catalog.text::pg_catalog.int8) END) END) AS f (completed_at)
     -- Time since which a purge would have removed the record: now less the time by which it exceeds the limit.
     CROSS JOIN LATERAL (SELECT CASE WHEN r.completed_at OPERATOR(pg_catalog.<) e.expired_before IS NOT TRUE
                                       OR @extschema@.idempotency_fate(r.state, f.completed_at, e.expired_before, e.forgotten_before) IS NULL THEN NULL
                                     WHEN NOT pg_catalog.isfinite(f.completed_at) THEN e.expired_before
                                     ELSE pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) pg_catalog.make_interval(secs => EXTRACT(epoch FROM
                                              CASE WHEN r.state OPERATOR(pg_catalog.=) 'gone' THEN e.forgotten_before ELSE e.expired_before END
                                              OPERATOR(pg_catalog.-) f.completed_at)::pg_catalog.float8) END) AS d (due_since)
     GROUP BY r.records, r.operation;

CREATE OR REPLACE VIEW @extschema@.idempotency_metrics WITH (security_barrier) AS
    WITH counter AS (
        SELECT * FROM @extschema@.idempotency_counters()
    ), absence AS (
        SELECT (SELECT c.not_counted_because FROM counter AS c WHERE c.operation IS NULL) AS reason
    ), estimate AS (
        SELECT * FROM @extschema@.idempotency_estimate
    ), attempt AS (
        SELECT r.operation,
               pg_catalog.count(*) FILTER (WHERE r.state OPERATOR(pg_catalog.=) 'pending' AND r.lease_until OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp()) AS running,
               pg_catalog.count(*) FILTER (WHERE r.state OPERATOR(pg_catalog.=) 'pending' AND r.lease_until OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()) AS stale,
               pg_catalog.count(*) FILTER (WHERE r.state OPERATOR(pg_catalog.=) 'unknown') AS unknown,
               pg_catalog.min(r.lease_until) FILTER (WHERE r.state OPERATOR(pg_catalog.=) 'unknown' OR r.lease_until OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()) AS unsettled_since
          FROM @extschema@.idempotency_record AS r
         WHERE r.lease_until IS NOT NULL
           AND r.lease_until OPERATOR(pg_catalog.<>) '-infinity'
         GROUP BY r.operation
    )
    SELECT o.operation,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.executed, 0) END AS executed_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.replayed, 0) END AS replayed_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.refused, 0) END AS refused_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.mismatched, 0) END AS mismatched_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.gone, 0) END AS gone_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.waited, 0) END AS waited_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.in_progress, 0) END AS in_progress_total,
           CASE WHEN b.reason IS NULL THEN COALESCE(c.oldest_replay, 0) OPERATOR(pg_catalog./) 1e6::pg_catalog.float8 END AS replay_age_seconds,
           pg_catalog.date_part('epoch', k.retention) AS retention_seconds,
           COALESCE(a.running, 0) AS running_attempts,
           COALESCE(a.stale, 0) AS stale_attempts,
           COALESCE(a.unknown, 0) AS unknown_attempts,
           COALESCE(pg_catalog.date_part('epoch', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) a.unsettled_since), 0) AS unsettled_age_seconds,
           COALESCE(e.records, 0) AS records,
           COALESCE(e.expired_records, 0) AS expired_records,
           COALESCE(pg_catalog.date_part('epoch', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) e.expired_since), 0) AS expired_age_seconds,
           COALESCE(e.size_bytes, 0) AS size_bytes,
           c.counted_since,
           b.reason AS not_counted_because,
           pg_catalog.clock_timestamp() AS scraped_at,
           -- idempotency_counters() returns this number in the column that has the reason in its row without operation.
           CASE WHEN b.reason IS NULL THEN COALESCE(c.not_counted_because::pg_catalog.int8, 0) END AS without_key
      FROM (SELECT c.operation COLLATE pg_catalog."C" FROM counter AS c WHERE c.operation IS NOT NULL
            UNION SELECT k.operation FROM @extschema@.operation_contract AS k
            UNION SELECT e.operation FROM estimate AS e) AS o (operation)
     CROSS JOIN absence AS b
      LEFT JOIN counter AS c ON c.operation OPERATOR(pg_catalog.=) o.operation
      LEFT JOIN attempt AS a ON a.operation OPERATOR(pg_catalog.=) o.operation
      LEFT JOIN estimate AS e ON e.operation OPERATOR(pg_catalog.=) o.operation
      LEFT JOIN @extschema@.operation_contract AS k ON k.operation OPERATOR(pg_catalog.=) o.operation
     WHERE (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text));

CREATE OR REPLACE FUNCTION @extschema@.explain_request(
    scope pg_catalog.text,
    operation pg_catalog.text,
    request_key pg_catalog.text
) RETURNS SETOF pg_catalog.text
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 3
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT t.line
      FROM @extschema@.idempotency_look(scope, operation, request_key) AS l
      -- The session or prepared transaction that holds the key.
      LEFT JOIN LATERAL (
               SELECT k.pid, p.gid,
                      (SELECT pg_catalog.count(*) FROM pg_catalog.pg_locks AS w
                        WHERE w.locktype OPERATOR(pg_catalog.=) 'transactionid' AND NOT w.granted
                          AND w.transactionid OPERATOR(pg_catalog.=) k.transactionid) AS waiting
                 FROM pg_catalog.pg_locks AS k
                 LEFT JOIN pg_catalog.pg_prepared_xacts AS p ON k.pid IS NULL
                  AND EXISTS (SELECT FROM pg_catalog.pg_locks AS t
                               WHERE t.virtualtransaction OPERATOR(pg_catalog.=) k.virtualtransaction
                                 AND t.transactionid OPERATOR(pg_catalog.=) p.transaction AND t.pid IS NULL)
                WHERE k.locktype OPERATOR(pg_catalog.=) 'transactionid' AND k.granted
                  AND k.transactionid::pg_catalog.text OPERATOR(pg_catalog.=) l.holder::pg_catalog.text
                LIMIT 1) AS h ON true
      -- The root of the chain of sessions that block it. A prepared transaction has the pid 0 there.
      LEFT JOIN LATERAL (
               WITH RECURSIVE blocker (pid) AS (
                   SELECT h.pid
                    UNION
                   SELECT n.pid FROM blocker AS b CROSS JOIN LATERAL pg_catalog.unnest(pg_catalog.pg_blocking_pids(b.pid)) AS n (pid)
               )
               SELECT CASE WHEN b.pid OPERATOR(pg_catalog.<>) 0 THEN b.pid END AS pid,
                      CASE WHEN b.pid OPERATOR(pg_catalog.=) 0
                           THEN (SELECT p.gid
                                   FROM blocker AS o
                                   JOIN pg_catalog.pg_locks AS w ON w.pid OPERATOR(pg_catalog.=) o.pid AND NOT w.granted
                                   JOIN pg_catalog.pg_locks AS g ON g.pid IS NULL AND g.granted
                                    AND ROW(g.locktype, g.database, g.relation, g.page, g.tuple, g.transactionid, g.classid, g.objid, g.objsubid)::pg_catalog.text OPERATOR(pg_catalog.=)
                                        ROW(w.locktype, w.database, w.relation, w.page, w.tuple, w.transactionid, w.classid, w.objid, w.objsubid)::pg_catalog.text
                                   JOIN pg_catalog.pg_locks AS t ON t.virtualtransaction OPERATOR(pg_catalog.=) g.virtualtransaction AND t.pid IS NULL
                                   JOIN pg_catalog.pg_prepared_xacts AS p ON p.transaction OPERATOR(pg_catalog.=) t.transactionid
                                  LIMIT 1) END AS gid
                 FROM blocker AS b
                WHERE b.pid OPERATOR(pg_catalog.<>) h.pid AND pg_catalog.cardinality(pg_catalog.pg_blocking_pids(b.pid)) OPERATOR(pg_catalog.=) 0
                ORDER BY b.pid
                LIMIT 1) AS b ON h.pid IS NOT NULL
     CROSS JOIN LATERAL (
               SELECT pg_catalog.max(d.who) FILTER (WHERE v.is_holder) AS holder, pg_catalog.max(d.who) FILTER (WHERE NOT v.is_holder) AS blocker
                 FROM (VALUES (true, h.pid, h.gid), (false, b.pid, b.gid)) AS v (is_holder, pid, gid)
                 LEFT JOIN pg_catalog.pg_stat_activity AS a ON a.pid OPERATOR(pg_catalog.=) v.pid
                 LEFT JOIN pg_catalog.pg_prepared_xacts AS p ON p.gid OPERATOR(pg_catalog.=) v.gid
                CROSS JOIN LATERAL (SELECT CASE WHEN v.pid IS NOT NULL
                      THEN pg_catalog.format('Session %s (%s)', v.pid,
                               pg_catalog.concat_ws(', ', 'role ' OPERATOR(pg_catalog.||) a.usename,
                                   'application ' OPERATOR(pg_catalog.||) CASE WHEN a.application_name OPERATOR(pg_catalog.<>) '' THEN a.application_name END,
                                   a.state OPERATOR(pg_catalog.||) ' for ' OPERATOR(pg_catalog.||)
                                       pg_catalog.date_trunc('second', pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) a.state_change)::pg_catalog.text,
                                   'wait event ' OPERATOR(pg_catalog.||) a.wait_event))
                      WHEN v.gid IS NOT NULL THEN pg_catalog.format('Prepared transaction %L (role %s)', v.gid, p.owner) END) AS d (who)) AS s
     CROSS JOIN LATERAL (VALUES
        (1, l.state IS NULL AND l.holder IS NULL,
            'There is no record: the key is new, its record was purged without a tombstone, or the transaction that used it was rolled back. A call with it is performed.'),
        (1, l.state IS NULL AND l.holder IS NULL AND pg_catalog.pg_is_in_recovery(),
            'This server is a standby: recent transactions of its primary may not be replicated yet.'),
        (1, l.state OPERATOR(pg_catalog.=) 'completed',
            pg_catalog.format(CASE WHEN operation OPERATOR(pg_catalog.=) ANY (ARRAY['consume:v1', 'accept:v1'])
                                   THEN 'Applied at %s%s. A redelivery changes nothing, %s.'
                                   ELSE 'Completed at %s%s. Retries get the stored response, %s.' END, l.completed_at,
                ', with status ' OPERATOR(pg_catalog.||) l.http_status::pg_catalog.text,
                COALESCE('at least until ' OPERATOR(pg_catalog.||) l.expires_at::pg_catalog.text, 'for ever'))),
        (1, l.state OPERATOR(pg_catalog.=) 'refused',
            pg_catalog.format('Refused at %s, with status %s%s. Retries get the same refusal, %s.', l.completed_at, l.http_status,
                ' and SQLSTATE ' OPERATOR(pg_catalog.||) l.sqlstate,
                COALESCE('at least until ' OPERATOR(pg_catalog.||) l.expires_at::pg_catalog.text, 'for ever'))),
        (1, l.state OPERATOR(pg_catalog.=) 'abandoned',
            pg_catalog.format('Abandoned at %s by abandon_request(): nothing was performed, and calls with the key are refused.', COALESCE(l.completed_at, l.created_at))),
        (1, l.state OPERATOR(pg_catalog.=) 'gone',
            'Only a tombstone is left, because the record was purged or erased: whether the request was performed or abandoned is no longer known. A retry is refused.'),
        (1, l.state OPERATOR(pg_catalog.=) 'pending' AND l.attempt IS NULL,
            'The current transaction has reserved the key and not finished the request. If it has not, the record was written by hand: see verify_idempotency().'),
        (1, l.state OPERATOR(pg_catalog.=) 'pending' AND l.attempt IS NOT NULL AND l.lease_until IS NULL,
            pg_catalog.format('Attempt %s has no lease, and nobody can continue it. The record was written by hand: see verify_idempotency().', l.attempt)),
        (1, l.state OPERATOR(pg_catalog.=) 'pending' AND l.lease_until OPERATOR(pg_catalog.>) pg_catalog.clock_timestamp(),
            pg_catalog.format('Attempt %s is in progress: its lease expires at %s. Until then other callers have to wait.', l.attempt, l.lease_until)),
        (1, l.state OPERATOR(pg_catalog.=) 'pending' AND l.lease_until OPERATOR(pg_catalog.=) '-infinity',
            pg_catalog.format('Attempt %s was released: the next caller takes it over. idempotency_attempt_history shows whether its last owner had called the provider.', l.attempt)),
        (1, l.state OPERATOR(pg_catalog.=) 'pending' AND l.lease_until OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
            AND l.lease_until OPERATOR(pg_catalog.<>) '-infinity',
            pg_catalog.format('The lease of attempt %s expired at %s. %s', l.attempt, l.lease_until,
                CASE WHEN l.repeatable THEN 'The operation is repeatable: the next caller takes it over.'
                     ELSE 'The operation is not repeatable: the next call sets its state to unknown.' END)),
        (1, l.state OPERATOR(pg_catalog.=) 'unknown',
            pg_catalog.format('The outcome of attempt %s is unknown: the provider may have been called. Retries are refused until the outcome is set.', l.attempt)),
        (2, l.state OPERATOR(pg_catalog.=) 'unknown',
            pg_catalog.concat('Next: ', @extschema@.idempotency_next_statement('unknown'::text, scope, operation, request_key))),
        (2, l.state OPERATOR(pg_catalog.=) 'pending' AND l.lease_until OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
            AND l.lease_until OPERATOR(pg_catalog.<>) '-infinity',
            pg_catalog.concat('Next: ', @extschema@.idempotency_next_statement('stale'::text, scope, operation, request_key))),
        (3, s.holder IS NOT NULL,
            CASE WHEN l.state IS NULL
                 THEN pg_catalog.format('%s holds the key%s, and has not committed. Calls with the key wait for it%s.', s.holder,
                          ' since ' OPERATOR(pg_catalog.||) l.held_since::pg_catalog.text,
                          CASE WHEN h.waiting OPERATOR(pg_catalog.>) 0 THEN pg_catalog.format(': %s now', h.waiting) END)
                 ELSE pg_catalog.format('%s is changing or deleting this record, and has not committed.', s.holder) END),
        (3, l.holder IS NOT NULL AND s.holder IS NULL,
            CASE WHEN pg_catalog.pg_is_in_recovery() THEN 'A transaction of the primary holds the key, and has not committed.'
                 ELSE 'The transaction that held the key has just ended: call explain_request() again.' END),
        (4, s.blocker IS NOT NULL,
            pg_catalog.format('That session is itself blocked, at the end of the chain by this one: %s.', s.blocker)),
        (5, COALESCE(b.pid, h.pid) IS NOT NULL AND b.gid IS NULL,
            pg_catalog.format('To end that session and roll back its transaction: SELECT pg_terminate_backend(%s);', COALESCE(b.pid, h.pid))),
        (5, COALESCE(b.gid, h.gid) IS NOT NULL,
            pg_catalog.format('Next, unless its transaction manager is going to commit it: ROLLBACK PREPARED %L;', COALESCE(b.gid, h.gid)))
           ) AS t (n, is_so, line)
     WHERE t.is_so
     ORDER BY t.n;
END;

CREATE OR REPLACE FUNCTION @extschema@.verify_idempotency() RETURNS TABLE (
    table_name pg_catalog.text,
    problem pg_catalog.text,
    rows pg_catalog.int8,
    next_statement pg_catalog.text
)
LANGUAGE sql VOLATILE PARALLEL UNSAFE ROWS 5
SET search_path = pg_catalog, pg_temp
-- The ctids of all rows are compared: a hash table of them would need much memory.
SET enable_hashagg = off
BEGIN ATOMIC
    WITH whole (records, key) AS (
        VALUES ('@extschema@.account'::pg_catalog.regclass, 'account_id'),
               ('@extschema@.request_result'::pg_catalog.regclass, 'account_id, operation, request_key'),
               ('@extschema@.processed_message'::pg_catalog.regclass, 'subscriber, message_id'),
               ('@extschema@.accepted_message'::pg_catalog.regclass, 'subscriber, message_id'),
               ('@extschema@.accepted_position'::pg_catalog.regclass, 'subscriber, stream'),
               ('@extschema@.idempotency_record'::pg_catalog.regclass, 'scope, operation, request_key'),
               ('@extschema@.idempotency_attempt_history'::pg_catalog.regclass, 'scope, operation, request_key, entry_id'),
               ('@extschema@.operation_contract'::pg_catalog.regclass, 'operation'),
               ('@extschema@.idempotency_grant'::pg_catalog.regclass, 'role, access')
    ), rule (records, n, problem, condition) AS (
        -- The conditions are executed with search_path = pg_catalog, pg_temp.
        VALUES ('@extschema@.account'::pg_catalog.regclass, 1, 'a required column is NULL',
                'r.account_id IS NULL OR r.balance IS NULL'),
               ('@extschema@.account'::pg_catalog.regclass, 2, 'the balance is negative', 'r.balance < 0'),
               ('@extschema@.request_result'::pg_catalog.regclass, 1, 'a required column is NULL',
                'r.account_id IS NULL OR r.operation IS NULL OR r.request_key IS NULL OR r.request IS NULL OR r.response IS NULL OR r.created_at IS NULL'),
               ('@extschema@.request_result'::pg_catalog.regclass, 2, 'reserved and never finished',
                pg_catalog.format('%s.idempotency_debit_state(r.request, r.response) = ''pending''',
                    (SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency'))),
               ('@extschema@.request_result'::pg_catalog.regclass, 3, 'the operation is not debit:v1',
                'r.operation <> ''debit:v1'''),
               ('@extschema@.request_result'::pg_catalog.regclass, 4, 'there is no such account',
                pg_catalog.format('NOT EXISTS (SELECT FROM %s AS a WHERE a.account_id = r.account_id)', '@extschema@.account'::pg_catalog.regclass)),
               ('@extschema@.processed_message'::pg_catalog.regclass, 1, 'a required column is NULL',
                'r.subscriber IS NULL OR r.message_id IS NULL OR r.account_id IS NULL OR r.processed_at IS NULL'),
               ('@extschema@.processed_message'::pg_catalog.regclass, 2, 'the amount is negative', 'r.amount < 0'),
               ('@extschema@.processed_message'::pg_catalog.regclass, 3, 'there is no such account',
                pg_catalog.format('NOT EXISTS (SELECT FROM %s AS a WHERE a.account_id = r.account_id)', '@extschema@.account'::pg_catalog.regclass)),
               ('@extschema@.accepted_message'::pg_catalog.regclass, 1, 'a required column is NULL',
                'r.subscriber IS NULL OR r.message_id IS NULL OR r.accepted_at IS NULL'),
               ('@extschema@.accepted_message'::pg_catalog.regclass, 2, 'the comparison is neither an object nor null',
                'jsonb_typeof(r.comparison) <> ALL (ARRAY[''object'', ''null''])'),
               ('@extschema@.accepted_position'::pg_catalog.regclass, 1, 'a required column is NULL',
                'r.subscriber IS NULL OR r.stream IS NULL OR r."position" IS NULL OR r.accepted_at IS NULL'),
               ('@extschema@.accepted_position'::pg_catalog.regclass, 2, 'the position is negative', 'r."position" < 0'),
               ('@extschema@.idempotency_record'::pg_catalog.regclass, 1, 'a required column is NULL',
                'r.scope IS NULL OR r.operation IS NULL OR r.request_key IS NULL OR r.state IS NULL OR r.created_at IS NULL'),
               ('@extschema@.idempotency_record'::pg_catalog.regclass, 2, 'the state is not valid',
                'r.state <> ALL (ARRAY[''pending'', ''completed'', ''refused'', ''unknown'', ''abandoned'', ''gone''])'),
               ('@extschema@.idempotency_record'::pg_catalog.regclass, 3, 'reserved and never finished',
                'r.state = ''pending'' AND r.attempt IS NULL AND r.token IS NULL AND r.lease_until IS NULL'),
               ('@extschema@.idempotency_record'::pg_catalog.regclass, 4, 'an attempt lacks its number, token or lease',
                'r.state IN (''pending'', ''unknown'') AND num_nonnulls(r.attempt, r.token, r.lease_until) < 3 AND num_nonnulls(r.attempt, r.token, r.lease_until, nullif(r.state, ''pending'')) > 0 AND r.lease_until IS DISTINCT FROM ''-infinity'''),
               ('@extschema@.idempotency_record'::pg_catalog.regclass, 5, 'finished, but has a lease',
                'r.state NOT IN (''pending'', ''unknown'') AND r.lease_until IS NOT NULL'),
               ('@extschema@.idempotency_record'::pg_catalog.regclass, 6, 'finished, but has no completion time',
                'r.state IN (''completed'', ''refused'') AND r.completed_at IS NULL'),
               ('@extschema@.idempotency_record'::pg_catalog.regclass, 7, 'the HTTP status is not between 100 and 599',
                'r.http_status NOT BETWEEN 100 AND 599'),
               -- The maximum lease is 30 days, and nobody can take the attempt over before it expires.
               ('@extschema@.idempotency_record'::pg_catalog.regclass, 8, 'the lease of an attempt ends in more than 30 days',
                'r.lease_until > clock_timestamp() + make_interval(days => 31)'),
               ('@extschema@.idempotency_attempt_history'::pg_catalog.regclass, 1, 'a required column is NULL',
                'r.scope IS NULL OR r.operation IS NULL OR r.request_key IS NULL OR r.event IS NULL OR r.attempt IS NULL'),
               ('@extschema@.operation_contract'::pg_catalog.regclass, 1, 'a required column is NULL', 'r.operation IS NULL'),
               -- This is the case after a restore without privileges, and after an update.
               ('@extschema@.idempotency_grant'::pg_catalog.regclass, 1, 'the role lacks privileges that the grant gives',
                pg_catalog.format('r.role <> (SELECT c.relowner FROM pg_class AS c WHERE c.oid = r.tableoid) AND r.role IN (SELECT a.oid FROM pg_roles AS a) '
                    'AND EXISTS (SELECT FROM %1$s.idempotency_privilege() AS l JOIN %1$s.idempotency_object() AS o ON o.privilege = l.privilege '
                    'WHERE l.access = r.access AND NOT EXISTS (SELECT FROM aclexplode(o.acl) AS a WHERE a.grantee = r.role))',
                    (SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency')))
    ), indexed (records, key, condition, index) AS (
        SELECT w.records, w.key, 'true', c.conindid::pg_catalog.regclass
          FROM whole AS w
          JOIN pg_catalog.pg_constraint AS c ON c.conrelid OPERATOR(pg_catalog.=) w.records AND c.contype OPERATOR(pg_catalog.=) 'p'
        UNION ALL
        SELECT '@extschema@.idempotency_record'::pg_catalog.regclass, 'operation, lease_until', 'lease_until IS NOT NULL', i.indexrelid::pg_catalog.regclass
          FROM pg_catalog.pg_index AS i
          JOIN pg_catalog.pg_class AS c ON c.oid OPERATOR(pg_catalog.=) i.indexrelid
         WHERE i.indrelid OPERATOR(pg_catalog.=) '@extschema@.idempotency_record'::pg_catalog.regclass
           AND c.relname OPERATOR(pg_catalog.=) 'idempotency_record_unfinished_idx'
    ), keyed (records, name, key) AS (
        SELECT k.records, c.relname::pg_catalog.text, k.key
          FROM (SELECT w.records, w.key FROM whole AS w
                UNION ALL
                VALUES ('@extschema@.idempotency_purge_state'::pg_catalog.regclass, 'relation'),
                       ('@extschema@.idempotency_provider_secret'::pg_catalog.regclass, 'only_one')) AS k (records, key)
          JOIN pg_catalog.pg_class AS c ON c.oid OPERATOR(pg_catalog.=) k.records
    ), part (change, definition) AS (
        -- Statements that restore a missing constraint or index. A primary key includes its index.
        SELECT pg_catalog.format('index "%s_pkey" is missing', k.name),
               pg_catalog.format('ALTER TABLE %s ADD CONSTRAINT %s_pkey PRIMARY KEY (%s);', k.records, k.name, k.key)
          FROM keyed AS k
        UNION ALL
        SELECT v.change, pg_catalog.format(v.definition, v.records, '@extschema@.account'::pg_catalog.regclass)
          FROM (VALUES
            ('index "idempotency_record_unfinished_idx" is missing', '@extschema@.idempotency_record'::pg_catalog.regclass,
             'CREATE INDEX idempotency_record_unfinished_idx ON %s (operation, lease_until) WHERE lease_until IS NOT NULL;'),
            ('constraint "idempotency_record_state_check" is missing', '@extschema@.idempotency_record'::pg_catalog.regclass,
             'ALTER TABLE %s ADD CONSTRAINT idempotency_record_state_check CHECK (state = ANY (ARRAY[''pending'', ''completed'', ''refused'', ''unknown'', ''abandoned'', ''gone'']));'),
            ('constraint "account_balance_check" is missing', '@extschema@.account'::pg_catalog.regclass,
             'ALTER TABLE %s ADD CONSTRAINT account_balance_check CHECK (balance >= 0);'),
            ('constraint "request_result_account_id_fkey" is missing', '@extschema@.request_result'::pg_catalog.regclass,
             'ALTER TABLE %s ADD CONSTRAINT request_result_account_id_fkey FOREIGN KEY (account_id) REFERENCES %s (account_id);'),
            ('constraint "processed_message_account_id_fkey" is missing', '@extschema@.processed_message'::pg_catalog.regclass,
             'ALTER TABLE %s ADD CONSTRAINT processed_message_account_id_fkey FOREIGN KEY (account_id) REFERENCES %s (account_id);')
               ) AS v (change, records, definition)
    )
    SELECT COALESCE(c.relname::pg_catalog.text, p.table_name), p.problem, p.rows, p.next_statement
      FROM (SELECT w.records, 1, f.n, COALESCE(f.problem, 'duplicate keys'), f.rows,
                   CASE WHEN f.problem IS NULL
                        THEN pg_catalog.format('SET enable_indexscan = off; SET enable_indexonlyscan = off; SELECT %1$s, count(*) FROM %2$s GROUP BY %1$s HAVING count(*) > 1;', w.key, w.records)
                        WHEN w.records OPERATOR(pg_catalog.=) '@extschema@.idempotency_grant'::pg_catalog.regclass
                        THEN pg_catalog.format('SELECT %s;', '@extschema@.idempotency_sync_grants()'::pg_catalog.regprocedure)
                        ELSE pg_catalog.format('SELECT * FROM %s AS r WHERE %s;', w.records, f.condition) END, NULL
              FROM whole AS w
             CROSS JOIN LATERAL (SELECT pg_catalog.array_agg(r.condition ORDER BY r.n) AS conditions, pg_catalog.array_agg(r.problem ORDER BY r.n) AS problems
                                   FROM rule AS r WHERE r.records OPERATOR(pg_catalog.=) w.records) AS a
             CROSS JOIN LATERAL ROWS FROM (
                       pg_catalog.unnest(@extschema@.idempotency_count_rows(w.records, w.key, a.conditions)),
                       pg_catalog.unnest(a.problems),
                       pg_catalog.unnest(a.conditions)) WITH ORDINALITY AS f (rows, problem, condition, n)
             WHERE f.rows OPERATOR(pg_catalog.>) 0
            UNION ALL
            SELECT i.records, 2, 1, pg_catalog.format('index %s lacks entries for existing rows', i.index), m.rows,
                   pg_catalog.format('REINDEX INDEX CONCURRENTLY %s;', i.index), NULL
              FROM indexed AS i
             CROSS JOIN LATERAL (SELECT pg_catalog.count(*)
                                   FROM (SELECT * FROM @extschema@.idempotency_places_by_table(i.records, i.condition)
                                         EXCEPT SELECT * FROM @extschema@.idempotency_places_by_index(i.records, i.condition, i.key)) AS m) AS m (rows)
             WHERE m.rows OPERATOR(pg_catalog.>) 0
            UNION ALL
            -- By name: the installed table may have been renamed and replaced by another. The installed one is checked
            -- above.
            SELECT NULL, 3, 1, t.change, NULL, m.definition, t.table_name
              FROM (SELECT c.table_name, c.change FROM @extschema@.idempotency_table_changes() AS c
                    UNION
                    SELECT k.name, pg_catalog.format('index "%s_pkey" is missing', k.name)
                      FROM keyed AS k
                     WHERE NOT EXISTS (SELECT FROM pg_catalog.pg_constraint AS c
                                        WHERE c.conrelid OPERATOR(pg_catalog.=) k.records AND c.contype OPERATOR(pg_catalog.=) 'p')) AS t
              LEFT JOIN part AS m ON m.change OPERATOR(pg_catalog.=) t.change
            UNION ALL
            -- ALTER EXTENSION DROP TABLE removes the table from the configuration tables, whose rows are dumped.
            SELECT NULL, 4, 1, 'pg_dump leaves its rows out', NULL,
                   -- The rows of a partitioned table are dumped with its partitions.
                   CASE WHEN c.relkind OPERATOR(pg_catalog.=) 'r' THEN pg_catalog.format('UPDATE pg_extension SET extconfig = array_append(extconfig, %L::regclass::oid), extcondition = array_append(extcondition, '''') WHERE extname = ''idempotency'';',
                                     c.oid::pg_catalog.regclass) END, c.relname
              FROM pg_catalog.pg_extension AS e
              JOIN pg_catalog.pg_class AS c ON c.relnamespace OPERATOR(pg_catalog.=) e.extnamespace
             WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency'
               AND c.relname OPERATOR(pg_catalog.=) ANY (ARRAY['account', 'request_result', 'processed_message', 'accepted_message', 'accepted_position',
                       'idempotency_record', 'idempotency_attempt_history', 'idempotency_provider_secret', 'idempotency_grant', 'operation_contract'])
               AND (c.relkind OPERATOR(pg_catalog.=) 'p' OR c.oid OPERATOR(pg_catalog.<>) ALL (COALESCE(e.extconfig, '{}')))
           ) AS p (records, part, n, problem, rows, next_statement, table_name)
      LEFT JOIN pg_catalog.pg_class AS c ON c.oid OPERATOR(pg_catalog.=) p.records
     ORDER BY COALESCE(c.relname::pg_catalog.text, p.table_name) COLLATE pg_catalog."C", p.part, p.n, p.problem COLLATE pg_catalog."C";
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_check_contract(contract @extschema@.operation_contract) RETURNS pg_catalog.bool
LANGUAGE sql STABLE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_raise('22023'::text, p.problem, p.advice, 'idempotency_invalid_argument'::text)
      FROM (SELECT v.problem, COALESCE(v.advice, 'The reference lists the settings under define_operation().') AS advice
              FROM (VALUES
        (1, contract.operation OPERATOR(pg_catalog.!~) '^[a-z0-9][a-z0-9_.-]*:v[0-9]+$'
            OR pg_catalog.octet_length(contract.operation) OPERATOR(pg_catalog.>) 255,
            'operation must be a name and a version, as in place-order:v1',
            'A name has lower-case letters, digits, dots, dashes and underscores, and begins with a letter or digit.'),
        (2, contract.operation OPERATOR(pg_catalog.=) ANY (SELECT @extschema@.idempotency_built_in_operations())
            AND EXISTS (SELECT FROM pg_catalog.jsonb_each(pg_catalog.to_jsonb(contract)) AS s
                         WHERE s.key OPERATOR(pg_catalog.<>) ALL (ARRAY['operation', 'retention', 'tombstone_retention', 'retry_window'])
                           AND NOT (contract.operation OPERATOR(pg_catalog.=) 'accept:v1'
                                    AND s.key OPERATOR(pg_catalog.=) ANY (ARRAY['max_request_bytes', 'ignored_paths',
                                        'default_values', 'keep_request', 'redacted_request_paths']))
                           AND s.value OPERATOR(pg_catalog.<>) 'null'),
            'a built-in operation accepts only retention, tombstone_retention and retry_window, and accept:v1 also the settings for requests',
            'The request of accept:v1 is the message: max_request_bytes, ignored_paths, default_values, keep_request and redacted_request_paths apply to it.'),
        (3, contract.retention OPERATOR(pg_catalog.<=) '0'::pg_catalog.interval
            OR contract.tombstone_retention OPERATOR(pg_catalog.<=) '0'::pg_catalog.interval
            OR contract.retry_window OPERATOR(pg_catalog.<=) '0'::pg_catalog.interval
            OR contract.lease OPERATOR(pg_catalog.<=) '0'::pg_catalog.interval,
            'retention, tombstone_retention, retry_window and lease must be greater than zero', NULL),
        (3, contract.lease OPERATOR(pg_catalog.>) '30 days'::pg_catalog.interval,
            'lease must be at most 30 days', 'An owner that needs longer renews it with renew_attempt().'),
        -- Compared in seconds, as a purge does: a comparison of intervals takes a year for 360 days.
        (3, EXTRACT(epoch FROM contract.retention) OPERATOR(pg_catalog.<) EXTRACT(epoch FROM contract.retry_window),
            'retention must not be shorter than retry_window',
            'A retry after its record was purged would be performed again.'),
        (4, contract.max_key_bytes OPERATOR(pg_catalog.<) 1 OR contract.max_key_bytes OPERATOR(pg_catalog.>) 1024,
            'max_key_bytes must be between 1 and 1024', NULL),
        (5, NOT (contract.max_request_bytes OPERATOR(pg_catalog.>=) 1 AND contract.max_request_bytes OPERATOR(pg_catalog.<=) 209715200)
            OR NOT (contract.max_response_bytes OPERATOR(pg_catalog.>=) 1 AND contract.max_response_bytes OPERATOR(pg_catalog.<=) 209715200),
            'max_request_bytes and max_response_bytes must be between 1 and 209715200', 'A row with two larger bodies could not be dumped.'),
        (6, (SELECT pg_catalog.bool_or(s IS NULL OR s OPERATOR(pg_catalog.!~) '^[0-9A-Z]{5}$'
                    OR s OPERATOR(pg_catalog.~) '^(00|01|02|08|25|40|53|54|57|58|XX)' OR s OPERATOR(pg_catalog.=) '55P03')
               FROM pg_catalog.unnest(contract.refusal_sqlstates) AS s),
            'refusal_sqlstates must be SQLSTATEs of business refusals',
            'Failures of the server, its locks, limits and connections are never stored: classes 00, 01, 02, 08, 25, 40, 53, 54, 57, 58, XX and 55P03.'),
        (6, (SELECT pg_catalog.bool_or(s IS NULL OR s OPERATOR(pg_catalog.<) 400 OR s OPERATOR(pg_catalog.>) 599)
               FROM pg_catalog.unnest(contract.transient_statuses) AS s),
            'transient_statuses must be between 400 and 599', 'Such a status tells the client to try again, as 429 and 503 do.'),
        (7, (SELECT pg_catalog.bool_or(p IS NULL OR p OPERATOR(pg_catalog.!~) '^(/([^/~]|~[01])*)+$')
               FROM pg_catalog.unnest(pg_catalog.array_cat(pg_catalog.array_cat(contract.ignored_paths,
                    contract.redacted_request_paths), contract.redacted_response_paths)) AS p),
            'paths must be JSON pointers', 'Such a path begins with a slash, as in /card/number, or /items/*/price for every element of an array.'),
        (8, pg_catalog.jsonb_typeof(contract.default_values) OPERATOR(pg_catalog.<>) 'object',
            'default_values must be a JSON object', NULL),
        (8, pg_catalog.octet_length(contract.default_values::pg_catalog.text) OPERATOR(pg_catalog.>) 1048576,
            'default_values must be at most 1 MiB of text',
            'They are stored with every record.'),
        (9, pg_catalog.jsonb_path_exists(contract.default_values, 'strict $.** ? (exists (@."*" ? (@.type() != "object")))'),
            'a member * of default_values must be a JSON object',
            'It contains the default members of every array element, as in {"items": {"*": {"quantity": 1}}}.'),
        (10, contract.keep_request OPERATOR(pg_catalog.<>) ALL (ARRAY['whole', 'redacted', 'digest', 'nothing'])
            OR contract.keep_response OPERATOR(pg_catalog.<>) ALL (ARRAY['whole', 'redacted', 'digest', 'nothing']),
            'keep_request and keep_response must be whole, redacted, digest or nothing', NULL),
        (11, (contract.redacted_request_paths IS NOT NULL) OPERATOR(pg_catalog.<>) COALESCE(contract.keep_request OPERATOR(pg_catalog.=) 'redacted', false)
            OR (contract.redacted_response_paths IS NOT NULL) OPERATOR(pg_catalog.<>) COALESCE(contract.keep_response OPERATOR(pg_catalog.=) 'redacted', false),
            'redacted paths must be set if and only if keep_request or keep_response is redacted', NULL)
                   ) AS v (n, is_so, problem, advice)
             WHERE v.is_so
             ORDER BY v.n
             LIMIT 1) AS p;
    SELECT @extschema@.idempotency_raise('01000'::text, 'retention is shorter than a day'::text,
               'Retain records for longer than a client or queue may still retry.'::text, 'idempotency_invalid_argument'::text)
     WHERE contract.retention OPERATOR(pg_catalog.<) '1 day'::pg_catalog.interval;
    SELECT true;
END;

CREATE OR REPLACE FUNCTION @extschema@.rename_subscriber(
    subscriber pg_catalog.text,
    new_name pg_catalog.text
) RETURNS pg_catalog.int8
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_require_subscriber(new_name, subscriber, 'subscriber must not be null'::text);
    SELECT r.total
      FROM @extschema@.idempotency_rename_history(subscriber, new_name) AS r (total)
     WHERE (SELECT @extschema@.idempotency_raise('22023'::text, 'new_name already has records'::text,
                       'The records of two subscribers cannot be merged. Choose a name that has none.'::text, 'idempotency_invalid_argument'::text)
             WHERE r.total IS NULL) IS NULL;
END;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_forget_rows(
    scope pg_catalog.text,
    account_id pg_catalog.int8,
    operation pg_catalog.text DEFAULT NULL,
    request_key pg_catalog.text DEFAULT NULL
) RETURNS pg_catalog.int8
LANGUAGE plpgsql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
AS $function$
DECLARE
    schema CONSTANT pg_catalog.text := (
        SELECT e.extnamespace::pg_catalog.regnamespace FROM pg_catalog.pg_extension AS e WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency');
    records record;
    which pg_catalog.text;
    forgotten pg_catalog.int8 := 0;
    changed pg_catalog.int8;
    is_open pg_catalog.bool;
BEGIN
    FOR records IN EXECUTE pg_catalog.format($$
        SELECT t.* FROM %1$s.idempotency_record_tables() AS t
         WHERE $1 IS NULL OR t.built_in IS NOT DISTINCT FROM (SELECT o FROM %1$s.idempotency_built_in_operations() AS o WHERE o OPERATOR(pg_catalog.=) $1)
        $$, schema) USING operation
    LOOP
        records.state := pg_catalog.replace(records.state, '{schema}', schema);
        which := CASE WHEN operation IS NULL THEN records.is_of_scope ELSE records.is_request END;
        -- The tombstone's retention begins now. An abandoned key has something to erase if it belonged to an attempt.
        EXECUTE pg_catalog.format($$
            UPDATE %1$s.%2$I AS r SET %3$s, %4$I = $5
             WHERE %5$s AND (%7$s OPERATOR(pg_catalog.=) ANY ('{completed,refused}') AND NOT %6$s%8$s)
            $$, schema, records.table_name, COALESCE(records.erase, records.mark_gone), records.completed_at, which, records.is_erased, records.state,
            CASE WHEN records.built_in IS NULL
                 THEN $$ OR r.state OPERATOR(pg_catalog.=) 'abandoned' AND pg_catalog.num_nonnulls(r.request, r.comparison, r.attempt) OPERATOR(pg_catalog.>) 0$$ END)
          USING scope, account_id, operation, request_key, pg_catalog.clock_timestamp();
        GET DIAGNOSTICS changed = ROW_COUNT;
        forgotten := forgotten OPERATOR(pg_catalog.+) changed;
        IF records.built_in IS NULL THEN
            -- The columns of its key have the same names as those of the record.
            EXECUTE pg_catalog.format($$
                DELETE FROM %1$s.idempotency_attempt_history AS r
                 WHERE %2$s AND EXISTS (SELECT FROM %1$s.idempotency_record AS k
                                         WHERE k.scope OPERATOR(pg_catalog.=) r.scope AND k.operation OPERATOR(pg_catalog.=) r.operation
                                           AND k.request_key OPERATOR(pg_catalog.=) r.request_key AND k.state OPERATOR(pg_catalog.=) 'gone')
                $$, schema, which) USING scope, account_id, operation, request_key;
        END IF;
        EXECUTE pg_catalog.format($$
            SELECT EXISTS (SELECT 1 FROM %1$s.%2$I AS r WHERE %3$s AND %4$s OPERATOR(pg_catalog.=) ANY ('{pending,unknown}'))
            $$, schema, records.table_name, which, records.state)
           INTO is_open USING scope, account_id, operation, request_key;
        IF is_open THEN
            EXECUTE pg_catalog.format('SELECT %s.idempotency_raise($1, $2, $3, $4)', schema)
              USING CASE WHEN operation IS NULL THEN '01000' ELSE '55000' END,
                    CASE WHEN operation IS NULL THEN 'requests that are not finished were not erased' ELSE 'request is not finished' END,
                    'Repeat the call when it is finished, or after reconcile_attempt().', 'idempotency_wrong_state';
        END IF;
    END LOOP;
    RETURN forgotten;
END
$function$;

CREATE OR REPLACE FUNCTION @extschema@.idempotency_sync_owner() RETURNS pg_catalog.void
LANGUAGE sql VOLATILE PARALLEL UNSAFE
SET search_path = pg_catalog, pg_temp
BEGIN ATOMIC
    SELECT @extschema@.idempotency_raise('42501'::text, 'must be superuser to transfer extension "idempotency" to another owner'::text,
               'Only the owner of the functions can pass on the right to grant them.'::text, NULL::text)
      FROM pg_catalog.pg_roles AS r
     WHERE r.rolname OPERATOR(pg_catalog.=) CURRENT_USER AND NOT r.rolsuper;
    SELECT @extschema@.idempotency_raise('01000'::text,
               pg_catalog.format('extension "idempotency" is still owned by role %s, which can drop it with all its tables', e.extowner::pg_catalog.regrole),
               pg_catalog.format('REASSIGN OWNED BY %s TO %s changes its owner, and that of everything else that the role owns in this database.', e.extowner::pg_catalog.regrole, c.relowner::pg_catalog.regrole), NULL::text)
      FROM pg_catalog.pg_extension AS e
      JOIN pg_catalog.pg_class AS c ON c.oid OPERATOR(pg_catalog.=) '@extschema@.idempotency_grant'::pg_catalog.regclass
      JOIN pg_catalog.pg_roles AS r ON r.oid OPERATOR(pg_catalog.=) e.extowner
     WHERE e.extname OPERATOR(pg_catalog.=) 'idempotency' AND e.extowner OPERATOR(pg_catalog.<>) c.relowner AND NOT r.rolsuper;
    -- Serialized, since all grants update the same rows of the system catalog.
    SELECT @extschema@.idempotency_execute(ARRAY[pg_catalog.format('LOCK TABLE %s IN SHARE ROW EXCLUSIVE MODE',
        '@extschema@.idempotency_grant'::pg_catalog.regclass)]);
    -- Revokes the grant option from previous owners, and all privileges that were granted with it.
    SELECT @extschema@.idempotency_execute(pg_catalog.array_agg(DISTINCT pg_catalog.format(
               'REVOKE %s FROM %s CASCADE', o.privilege, a.grantee::pg_catalog.regrole)))
      FROM pg_catalog.pg_class AS c
     CROSS JOIN @extschema@.idempotency_object() AS o
     CROSS JOIN LATERAL pg_catalog.aclexplode(o.acl) AS a
     WHERE c.oid OPERATOR(pg_catalog.=) '@extschema@.idempotency_grant'::pg_catalog.regclass
       AND a.is_grantable
       AND a.grantee OPERATOR(pg_catalog.<>) ALL (ARRAY[a.grantor, c.relowner]);
    SELECT @extschema@.idempotency_execute(pg_catalog.array_agg(pg_catalog.format(
               'REVOKE %s FROM PUBLIC', o.privilege)))
      FROM @extschema@.idempotency_object() AS o;
    SELECT @extschema@.idempotency_execute(pg_catalog.array_agg(pg_catalog.format(
               'GRANT %s TO %s WITH GRANT OPTION', o.privilege, c.relowner::pg_catalog.regrole)))
      FROM pg_catalog.pg_class AS c
     CROSS JOIN @extschema@.idempotency_object() AS o
     WHERE c.oid OPERATOR(pg_catalog.=) '@extschema@.idempotency_grant'::pg_catalog.regclass
       AND o.is_called;
    -- Grants again as the owner of the tables, who can then revoke.
    SELECT @extschema@.idempotency_sync_grants();
END;

CREATE OR REPLACE VIEW @extschema@.idempotency_attention WITH (security_barrier) AS
    SELECT a.kind, r.scope, r.operation, r.request_key, r.lease_until AS since,
           pg_catalog.concat(
               pg_catalog.format(
                   CASE WHEN a.kind OPERATOR(pg_catalog.=) 'unknown' THEN 'The outcome of attempt %s is unknown, and retries are refused.'
                               ELSE 'The lease of attempt %s has expired: its owner may have failed before or after it called the provider.' END,
                   r.attempt),
               ' Its last checkpoint was ' OPERATOR(pg_catalog.||) pg_catalog.quote_literal(r.recovery_point) OPERATOR(pg_catalog.||) '.',
               (SELECT pg_catalog.format(' Its owner was role %s%s.', o.role, CASE WHEN o.application_name OPERATOR(pg_catalog.<>) '' THEN ', application ' OPERATOR(pg_catalog.||) o.application_name END)
                  FROM @extschema@.idempotency_attempt_history AS o
                 WHERE o.scope OPERATOR(pg_catalog.=) r.scope AND o.operation OPERATOR(pg_catalog.=) r.operation
                   AND o.request_key OPERATOR(pg_catalog.=) r.request_key
                   AND o.attempt OPERATOR(pg_catalog.=) r.attempt AND o.event OPERATOR(pg_catalog.=) ANY (ARRAY['begun', 'taken_over'])
                 ORDER BY o.happened_at DESC LIMIT 1),
               CASE WHEN a.kind OPERATOR(pg_catalog.=) 'unknown' THEN ' Ask the provider for the outcome, with the provider_key that idempotency_keys shows, and record it.'
                    ELSE ' Check that the worker is running that takes over such attempts with claim_stale_attempts().' END
           ) AS situation,
           @extschema@.idempotency_next_statement(a.kind, r.scope, r.operation, r.request_key) AS next_statement
      FROM @extschema@.idempotency_record AS r
     CROSS JOIN LATERAL (SELECT CASE WHEN r.state OPERATOR(pg_catalog.=) 'unknown' THEN 'unknown' ELSE 'stale' END) AS a (kind)
     -- Finished records have no lease; the condition makes the partial index usable.
     WHERE r.lease_until IS NOT NULL
       AND (r.state OPERATOR(pg_catalog.=) 'unknown'
            OR r.state OPERATOR(pg_catalog.=) 'pending' AND r.lease_until OPERATOR(pg_catalog.<=) pg_catalog.clock_timestamp()
               -- A released attempt needs no attention: the next caller takes it over.
               AND r.lease_until OPERATOR(pg_catalog.<>) '-infinity')
       AND ((SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
            OR @extschema@.idempotency_has_access('read'::text, r.scope))
    UNION ALL
    SELECT 'prepared', NULL, NULL, NULL, p.prepared,
           pg_catalog.format('Prepared transaction %L of role %I has written records, and calls with their keys wait for it. Ask its transaction manager whether to commit it or roll it back.',
                             p.gid, p.owner),
           -- Raises an error if it is run unchanged.
           pg_catalog.format('COMMIT or ROLLBACK PREPARED %L;', p.gid)
      FROM pg_catalog.pg_prepared_xacts AS p
     WHERE p.database OPERATOR(pg_catalog.=) pg_catalog.current_database()
       AND EXISTS (SELECT FROM pg_catalog.pg_locks AS t
                     JOIN pg_catalog.pg_locks AS l ON l.virtualtransaction OPERATOR(pg_catalog.=) t.virtualtransaction
                    WHERE t.transactionid OPERATOR(pg_catalog.=) p.transaction AND t.granted
                      AND l.pid IS NULL
                      AND l.mode OPERATOR(pg_catalog.=) 'RowExclusiveLock'
                      AND l.relation OPERATOR(pg_catalog.=) ANY (ARRAY[
                              '@extschema@.idempotency_record'::pg_catalog.regclass, '@extschema@.request_result'::pg_catalog.regclass,
                              '@extschema@.processed_message'::pg_catalog.regclass, '@extschema@.accepted_message'::pg_catalog.regclass,
                              '@extschema@.accepted_position'::pg_catalog.regclass]::pg_catalog.oid[]))
       AND (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text))
    UNION ALL
    SELECT 'purge', NULL, e.operation, NULL, e.expired_since,
           pg_catalog.format('About %s records have expired and are not purged.', e.expired_records),
           @extschema@.idempotency_next_statement('purge'::text, NULL::text, NULL::text, NULL::text)
      FROM @extschema@.idempotency_estimate AS e
     WHERE e.expired_records OPERATOR(pg_catalog.>) 0
       AND (SELECT @extschema@.idempotency_has_access('read'::text, NULL::text));

-- Comments, as the install script has them.
COMMENT ON FUNCTION @extschema@.idempotency_raise(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Internal: raises an error with its reason, or a warning where code is 01000';
COMMENT ON FUNCTION @extschema@.idempotency_execute(pg_catalog.text[]) IS 'Internal: runs commands that grant and revoke privileges or take a lock, as the current user';
COMMENT ON FUNCTION @extschema@.idempotency_require_columns(pg_catalog.text, pg_catalog.text, pg_catalog.text[], pg_catalog.int4) IS 'Internal: reads the columns that an import needs from its query, so that an error shows that query alone';
COMMENT ON FUNCTION @extschema@.idempotency_invalidate_cache() IS 'Internal: trigger by which every session reads grants and contracts again at its next call';
COMMENT ON FUNCTION @extschema@.idempotency_keep_local() IS 'Internal: trigger that skips what logical replication brings to a table that each server writes for itself; with an argument only if the table has a row';
COMMENT ON TYPE @extschema@.idempotency_outcome IS 'Result of a request function. Columns may be added at the end: select them by name';
COMMENT ON COLUMN @extschema@.idempotency_outcome.state IS 'acquired: the caller performs the request; completed, refused: finished; abandoned: the key was abandoned before it was used; released: rolled back for a status that is not final, and the key is free again; unknown: an attempt whose outcome is unknown. find_request() also returns gone (only a tombstone is left) and, for attempts, in_progress, expired and released';
COMMENT ON COLUMN @extschema@.idempotency_outcome.replayed IS 'Whether the result is that of an earlier call';
COMMENT ON COLUMN @extschema@.idempotency_outcome.response IS 'Stored response';
COMMENT ON COLUMN @extschema@.idempotency_outcome.http_status IS 'HTTP status of the response, 100 to 599';
COMMENT ON COLUMN @extschema@.idempotency_outcome.sqlstate IS 'SQLSTATE, if the request was refused by an error';
COMMENT ON COLUMN @extschema@.idempotency_outcome.message IS 'Message of that error';
COMMENT ON COLUMN @extschema@.idempotency_outcome.detail IS 'Detail of that error';
COMMENT ON COLUMN @extschema@.idempotency_outcome.hint IS 'Hint of that error';
COMMENT ON COLUMN @extschema@.idempotency_outcome.created_at IS 'Time at which the record was created';
COMMENT ON COLUMN @extschema@.idempotency_outcome.completed_at IS 'Time at which the request was finished';
COMMENT ON COLUMN @extschema@.idempotency_outcome.expires_at IS 'Earliest time at which the record may be purged, by the current retention of the operation; NULL means never';
COMMENT ON FUNCTION @extschema@.idempotency_require_owner() IS 'Internal: raises an error unless the current user is the owner of the tables';
COMMENT ON FUNCTION @extschema@.idempotency_built_in_operations() IS 'Internal: names of the built-in operations';
COMMENT ON FUNCTION @extschema@.idempotency_check_contract(@extschema@.operation_contract) IS 'Internal: validates a contract, for the check constraint of operation_contract';
COMMENT ON FUNCTION @extschema@.idempotency_contract_settings(@extschema@.operation_contract) IS 'Internal: settings of a contract that are not NULL, by name';
COMMENT ON FUNCTION @extschema@.idempotency_contract_defaults() IS 'Internal: default settings of a contract, by name';
COMMENT ON FUNCTION @extschema@.idempotency_change_contract(pg_catalog.text, pg_catalog.jsonb) IS 'Internal: changes settings of a contract, and returns whether it exists';
COMMENT ON FUNCTION @extschema@.idempotency_write_contract(@extschema@.operation_contract, pg_catalog.text[], pg_catalog.bool) IS 'Internal: inserts or changes a contract, for define_operation() and alter_operation()';
COMMENT ON FUNCTION @extschema@.define_operation(
    text, interval, interval, interval, bool, text[], int4[], bool, int4, int4, int4, interval, bool, text[], jsonb,
    text, text[], text, text[]
) IS 'Defines an operation; settings that are not passed have their defaults. Does nothing if the operation is already defined with the same settings. Errors: 22023 invalid value, 42710 defined with other settings, which are listed, 42501 not the owner';
COMMENT ON FUNCTION @extschema@.alter_operation(
    text, interval, interval, interval, bool, text[], int4[], bool, int4, int4, int4, interval, bool, text[], jsonb,
    text, text[], text, text[], text[]
) IS 'Changes the settings that are passed, and resets those that reset names to their defaults. Existing records are compared as before. Errors: 22023 invalid value, 42704 not defined, 42501 not the owner';
COMMENT ON FUNCTION @extschema@.drop_operation(pg_catalog.text) IS 'Resets an operation to the default settings; its records remain. Errors: 42704 not defined, 42501 not the owner';
COMMENT ON VIEW @extschema@.idempotency_operations IS 'Effective settings of the operations';
COMMENT ON FUNCTION @extschema@.debit_once(pg_catalog.int8, pg_catalog.text, pg_catalog.int8) IS 'Debits an account once per key and returns {"balance": n}; a retry gets the first response. Errors: 22023 invalid argument, key reused with a different request, or abandoned, 23503 no such account, 42501 scope not granted, 55P03 key held by another transaction, P0001 insufficient balance';
COMMENT ON FUNCTION @extschema@.debit_request(pg_catalog.int8, pg_catalog.text, pg_catalog.int8) IS 'Like debit_once(), but returns a row that also says whether the response is replayed. Errors: those of debit_once()';
COMMENT ON FUNCTION @extschema@.consume_once(pg_catalog.text, pg_catalog.uuid, pg_catalog.int8, pg_catalog.int8, pg_catalog.jsonb) IS 'Credits an account once per subscriber and message id, and returns the new balance; a redelivery changes nothing and returns NULL. Errors: 22023 invalid argument, or message id reused with a different account, amount or message, 23503 no such account, 42501 scope not granted, 55P03 message held by another transaction, 22003 balance out of range';
COMMENT ON FUNCTION @extschema@.run_once(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.regprocedure, pg_catalog.int4, pg_catalog.interval) IS 'Calls effect(request) once per key, with the privileges and in the transaction of the caller, and returns its response; a retry gets the stored response. Errors: 22023 invalid argument, key reused with a different request, abandoned or gone, 42501 scope not granted, 42883 no such function, 55P03 key held by another transaction, 55000 key used inside its own effect, and those of the effect';
COMMENT ON FUNCTION @extschema@.run_sql_once(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.text, pg_catalog.int4, pg_catalog.interval) IS 'Runs an SQL statement, whose parameter $1 is the request, once per key, with the privileges and in the transaction of the caller; the response is the first column of its last row. Errors: those of run_once()';
COMMENT ON FUNCTION @extschema@.reserve_request(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.interval) IS 'Reserves a key for the current transaction. State acquired: perform the request, and call complete_request() or refuse_request() before the commit; otherwise the finished record is returned. Errors: 22023 invalid argument, key reused with a different request, abandoned or gone, 42501 scope not granted, 55P03 key held by another transaction or attempt, 55000 key in the wrong state';
COMMENT ON FUNCTION @extschema@.complete_request(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.int4) IS 'Stores the response of a request that the current transaction has reserved. Errors: 22023 invalid argument, 42501 scope not granted, 55000 not reserved by this transaction, or finished with a different response';
COMMENT ON FUNCTION @extschema@.complete_request(pg_catalog.jsonb, pg_catalog.int4) IS 'Stores the response of the only request that the current transaction has reserved and not finished. Errors: 22023 invalid argument, 55000 there is none, or more than one';
COMMENT ON FUNCTION @extschema@.refuse_request(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.int4) IS 'Stores a final business refusal of a request that the current transaction has reserved; retries get it. Errors: those of complete_request()';
COMMENT ON FUNCTION @extschema@.find_request(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Returns the record of a key, or no row if there is none; reads only and never waits. For a debit the scope is the account number. Errors: 22023 invalid argument, 42501 scope not granted';
COMMENT ON FUNCTION @extschema@.abandon_request(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.interval) IS 'Finds out whether a request was committed: waits for the transaction that performs it and returns the finished record, or else abandons the key, so that the original request is refused if it arrives later. The result is final once this transaction has committed. Errors: 22023 invalid argument, 42501 scope not granted, 55P03 key held by another transaction or attempt, 55000 this transaction has reserved the key';
COMMENT ON FUNCTION @extschema@.current_request() IS 'Returns the request that is being performed, inside its effect or after reserve_request(), for triggers, audit rows and outbox rows; otherwise no row';
COMMENT ON FUNCTION @extschema@.idempotency_imported(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.jsonb, pg_catalog.int4) IS 'Internal: validates a request, and returns as much of it as its contract stores, for import_requests()';
COMMENT ON FUNCTION @extschema@.idempotency_read_requests(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.int4) IS 'Internal: reads and validates the requests of a query, for import_requests() and find_request_import_conflicts()';
COMMENT ON FUNCTION @extschema@.idempotency_write_requests(pg_catalog.text, pg_catalog.text, pg_catalog.int4, pg_catalog.text) IS 'Internal: inserts the records of a query, for import_requests()';
COMMENT ON FUNCTION @extschema@.idempotency_require_import(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.int4) IS 'Internal: validates the arguments of import_requests() and find_request_import_conflicts()';
COMMENT ON FUNCTION @extschema@.find_request_import_conflicts(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Lists the requests that import_requests() would reject, and those without a response, which it skips; writes nothing. Errors: those of the query, 22023 invalid argument, 42501 not the owner';
COMMENT ON FUNCTION @extschema@.import_requests(pg_catalog.text, pg_catalog.text, pg_catalog.int4, pg_catalog.text) IS 'Imports requests that the application has performed before, from a query that returns scope, request key, request, response, HTTP status and time. Imports at most max_rows that have no record yet and returns their number: repeat the call until it returns 0. Skips keys that a transaction holds. Errors: 22023 invalid argument, or conflicts, 42501 not the owner';
COMMENT ON FUNCTION @extschema@.accept_message(pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.interval) IS 'Returns true for the first delivery of a message to a subscriber, which the current transaction then applies, and false for a redelivery, which writes nothing. Errors: 22023 invalid argument, message id reused with a different message, abandoned or gone, 42501 scope not granted, 55P03 message held by another transaction';
COMMENT ON TYPE @extschema@.idempotency_acceptance IS 'Result of accept_messages(). Columns may be added at the end: select them by name';
COMMENT ON COLUMN @extschema@.idempotency_acceptance.ordinality IS 'Position of the message in the array, from 1';
COMMENT ON COLUMN @extschema@.idempotency_acceptance.message_id IS 'Message id';
COMMENT ON COLUMN @extschema@.idempotency_acceptance.verdict IS 'accepted: the current transaction applies the message; duplicate, duplicate_in_batch, mismatch, abandoned, gone; failed: the message id or the message is invalid';
COMMENT ON TYPE @extschema@.idempotency_consumption IS 'Result of consume_batch(). Columns may be added at the end: select them by name';
COMMENT ON COLUMN @extschema@.idempotency_consumption.ordinality IS 'Position of the message in the array, from 1';
COMMENT ON COLUMN @extschema@.idempotency_consumption.message_id IS 'Message id';
COMMENT ON COLUMN @extschema@.idempotency_consumption.response IS 'Result of the effect';
COMMENT ON COLUMN @extschema@.idempotency_consumption.sqlstate IS 'SQLSTATE of the error, if the message failed';
COMMENT ON COLUMN @extschema@.idempotency_consumption.message IS 'Message of that error';
COMMENT ON FUNCTION @extschema@.accept_messages(pg_catalog.text, pg_catalog.text[], pg_catalog.jsonb[], pg_catalog.interval) IS 'Like accept_message() for 1 to 10,000 messages; returns one row each, in their order. Verdict accepted: the current transaction applies the message; duplicate, duplicate_in_batch, mismatch, abandoned, gone; failed: accept_message() would raise an error that says why. Errors: 22023 invalid argument, 42501 scope not granted, 55P03 a message held by another transaction';
COMMENT ON FUNCTION @extschema@.consume_batch(pg_catalog.text, pg_catalog.text[], pg_catalog.jsonb[], pg_catalog.regprocedure, pg_catalog.text, pg_catalog.interval) IS 'Applies the new ones of 1 to 10,000 messages, with the privileges and in the transaction of the caller: calls effect(message) for each, in their order, or effect(message_ids, messages) once for all. Returns one row each. Verdict applied; failed, which is rolled back; not_reached, after a failure if on_error is stop: deliver it again; otherwise that of accept_messages(). Errors: those of accept_messages(), 42883 no such function, and failures of the server, its locks, limits and connections';
COMMENT ON FUNCTION @extschema@.accept_position(pg_catalog.text, pg_catalog.text, pg_catalog.int8, pg_catalog.interval) IS 'Returns true for a message beyond the last accepted position of a stream, which the current transaction then applies, and false for a redelivery, which writes nothing. Errors: 22023 invalid argument, 42501 scope not granted, 55P03 position held by another transaction';
COMMENT ON FUNCTION @extschema@.accept_positions(pg_catalog.text, pg_catalog.text, pg_catalog.int8[], pg_catalog.interval) IS 'Like accept_position() for 1 to 10,000 positions of a stream, with one update; returns one row each, in their order. Verdict accepted: the current transaction applies the message; duplicate; failed: the position is NULL or negative. Errors: 22023 invalid argument, 42501 scope not granted, 55P03 position held by another transaction';
COMMENT ON FUNCTION @extschema@.find_position(pg_catalog.text, pg_catalog.text) IS 'Returns the last position of a stream that a subscriber has accepted, or NULL if there is none; reads only and never waits. Errors: 22023 invalid argument, 42501 scope not granted';
COMMENT ON FUNCTION @extschema@.idempotency_require_subscriber(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Internal: validates the arguments of import_messages(), find_import_conflicts() and rename_subscriber(), and the isolation level';
COMMENT ON FUNCTION @extschema@.idempotency_read_history(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Internal: reads and validates the messages of a query, for import_messages() and find_import_conflicts()';
COMMENT ON FUNCTION @extschema@.idempotency_import_history(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Internal: inserts the records of a query, for import_messages()';
COMMENT ON FUNCTION @extschema@.find_import_conflicts(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Lists the messages that import_messages() would reject; writes nothing. Errors: those of the query, 22023 invalid argument, 42501 not the owner, 55000 not at READ COMMITTED';
COMMENT ON FUNCTION @extschema@.import_messages(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Imports messages that a subscriber has applied before, from a query that returns id and time of each, and returns the number of new records. Imports all or none; messages that were imported earlier are skipped. Errors: 22023 invalid argument, or conflicts, 40001 a message was accepted concurrently, 42501 not the owner, 55000 not at READ COMMITTED';
COMMENT ON FUNCTION @extschema@.idempotency_rename_history(pg_catalog.text, pg_catalog.text) IS 'Internal: renames a subscriber and returns the number of its records, NULL if the new name has records, for rename_subscriber()';
COMMENT ON FUNCTION @extschema@.rename_subscriber(pg_catalog.text, pg_catalog.text) IS 'Renames a subscriber in all its records, and returns their number; stop its consumers first. Errors: 22023 invalid argument, or the new name has records, 42501 not the owner, 55000 not at READ COMMITTED';
COMMENT ON TYPE @extschema@.idempotency_attempt IS 'Result of an attempt function. Columns may be added at the end: select them by name';
COMMENT ON COLUMN @extschema@.idempotency_attempt.scope IS 'Scope of the key, such as a tenant or a customer';
COMMENT ON COLUMN @extschema@.idempotency_attempt.operation IS 'Name and version of the operation';
COMMENT ON COLUMN @extschema@.idempotency_attempt.request_key IS 'Idempotency key that the client has chosen for the request';
COMMENT ON COLUMN @extschema@.idempotency_attempt.state IS 'acquired: the caller performs the attempt; in_progress: another owner has a valid lease; expired: the lease has expired; released: the next caller takes it over; unknown: its outcome is unknown; completed, refused: finished; abandoned: the key was abandoned before it was used; gone: only a tombstone is left';
COMMENT ON COLUMN @extschema@.idempotency_attempt.replayed IS 'Whether the attempt had ended before this call';
COMMENT ON COLUMN @extschema@.idempotency_attempt.response IS 'Stored response';
COMMENT ON COLUMN @extschema@.idempotency_attempt.http_status IS 'HTTP status of the response, 100 to 599';
COMMENT ON COLUMN @extschema@.idempotency_attempt.sqlstate IS 'SQLSTATE, if the request was refused by an error';
COMMENT ON COLUMN @extschema@.idempotency_attempt.message IS 'Message of that error';
COMMENT ON COLUMN @extschema@.idempotency_attempt.detail IS 'Detail of that error';
COMMENT ON COLUMN @extschema@.idempotency_attempt.hint IS 'Hint of that error';
COMMENT ON COLUMN @extschema@.idempotency_attempt.created_at IS 'Time at which the first attempt began';
COMMENT ON COLUMN @extschema@.idempotency_attempt.completed_at IS 'Time at which the request was finished';
COMMENT ON COLUMN @extschema@.idempotency_attempt.expires_at IS 'Earliest time at which the record may be purged, by the current retention of the operation; NULL means never';
COMMENT ON COLUMN @extschema@.idempotency_attempt.token IS 'Fencing token, which the owner passes with every call; only shown to the owner and to operators';
COMMENT ON COLUMN @extschema@.idempotency_attempt.attempt IS 'Number of the attempt, from 1, for display';
COMMENT ON COLUMN @extschema@.idempotency_attempt.lease_until IS 'End of the owner''s lease';
COMMENT ON COLUMN @extschema@.idempotency_attempt.retry_after IS 'Remaining time of another owner''s lease';
COMMENT ON COLUMN @extschema@.idempotency_attempt.recovery_point IS 'Last checkpoint of the attempt';
COMMENT ON COLUMN @extschema@.idempotency_attempt.recovery_data IS 'Data that the attempt needs to continue from its checkpoint';
COMMENT ON COLUMN @extschema@.idempotency_attempt.provider_key IS 'Idempotency key for the external provider, the same at every retry';
COMMENT ON COLUMN @extschema@.idempotency_attempt.request IS 'Request to perform: as passed by the caller, or as far as the contract stores it';
COMMENT ON FUNCTION @extschema@.idempotency_refuse_change() IS 'Internal: trigger that rejects an update of idempotency_attempt_history';
COMMENT ON TRIGGER idempotency_provider_secret_replicated ON @extschema@.idempotency_provider_secret IS 'Skips a replicated secret if this server has one';
COMMENT ON FUNCTION @extschema@.begin_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.interval, pg_catalog.uuid, pg_catalog.interval) IS 'Begins an effect outside the database, or takes it over from an owner whose lease has expired. State acquired: commit, then perform it; in_progress: another owner has a valid lease; unknown: its outcome is unknown; otherwise the finished record is returned. Errors: 22023 invalid argument, key reused with a different request, abandoned or gone, token already used, 42501 scope not granted, 55P03 key held by another transaction';
COMMENT ON FUNCTION @extschema@.renew_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.uuid, pg_catalog.interval) IS 'Renews the lease of an attempt''s owner (heartbeat). State acquired: continue until lease_until; unknown: report the outcome if you learn it; any other state: stop. Raises no error if the attempt has ended or was taken over. Errors: 22023 invalid argument, 42501 scope not granted';
COMMENT ON FUNCTION @extschema@.checkpoint_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.uuid, pg_catalog.text, pg_catalog.jsonb, pg_catalog.interval) IS 'Stores a checkpoint from which another owner can continue the attempt, in the transaction of the caller, and renews the lease. Errors: 22023 invalid argument or stale token, 42501 scope not granted, 55000 the attempt has ended';
COMMENT ON FUNCTION @extschema@.complete_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.uuid, pg_catalog.jsonb, pg_catalog.int4) IS 'Ends an attempt and stores the response that retries get, in a later transaction than the one that began it; can be repeated with the same response. Errors: 22023 invalid argument or stale token, 42501 scope not granted, 55000 begun by this transaction, ended with a different result, or a status that is not final';
COMMENT ON FUNCTION @extschema@.refuse_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.uuid, pg_catalog.jsonb, pg_catalog.int4) IS 'Ends an attempt and stores a final refusal, which retries get. Errors: those of complete_attempt()';
COMMENT ON FUNCTION @extschema@.mark_attempt_unknown(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.uuid, pg_catalog.text) IS 'Marks an attempt whose outcome its owner does not know: it is not repeated until its owner or reconcile_attempt() sets the outcome. Errors: 22023 invalid argument or stale token, 42501 scope not granted, 55000 begun by this transaction, or the attempt has ended';
COMMENT ON FUNCTION @extschema@.release_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.uuid, pg_catalog.text) IS 'Releases an attempt of which nothing was performed: the next caller takes it over at once, and the token becomes invalid. Errors: 22023 invalid argument or stale token, 42501 scope not granted, 55000 the attempt has ended, or its outcome is unknown';
COMMENT ON FUNCTION @extschema@.retry_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.uuid, pg_catalog.text) IS 'Releases an attempt that got no response from a provider that honours idempotency keys: the next caller takes it over at once with the same provider_key, and the token becomes invalid. Errors: 22023 invalid argument or stale token, 42501 scope not granted, 55000 the operation is not repeatable, the attempt has ended, or its outcome is unknown';
COMMENT ON FUNCTION @extschema@.find_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Returns an attempt, or no row if there is none; reads only and never waits. Access read shows neither token nor request and response. Errors: 22023 invalid argument, 42501 scope not granted';
COMMENT ON FUNCTION @extschema@.reconcile_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.int4, pg_catalog.uuid, pg_catalog.bool) IS 'Sets the outcome of an attempt whose outcome is unknown: completed, refused, or retry, by which it can be performed once more. Errors: 22023 invalid argument, or not the expected attempt, 42501 scope not granted, 55000 the attempt''s lease has not expired, or it was reconciled with a different result';
COMMENT ON FUNCTION @extschema@.claim_stale_attempts(pg_catalog.int4, pg_catalog.text, pg_catalog.interval) IS 'Takes over attempts whose lease has expired, for a worker that completes them, and skips those that other transactions hold; those that are not repeatable get the state unknown. Errors: 22023 invalid argument, 42501 no scope granted';
COMMENT ON COLUMN @extschema@.idempotency_late_transaction.last_transaction_id IS 'Last transaction ID of a range: subtransactions, or prepared transactions that a purge has found committed; NULL for a single one';
COMMENT ON INDEX @extschema@.idempotency_late_transaction_range_idx IS 'Used for the same look-up in ranges';
COMMENT ON TRIGGER idempotency_late_transaction_replicated ON @extschema@.idempotency_late_transaction IS 'Skips replicated rows: transaction IDs are those of this server';
COMMENT ON FUNCTION @extschema@.idempotency_fate(pg_catalog.text, pg_catalog.timestamptz, pg_catalog.timestamptz, pg_catalog.timestamptz) IS 'Internal: what a purge does with a record: deleted; gone, which leaves a tombstone; NULL, nothing';
COMMENT ON FUNCTION @extschema@.idempotency_before(pg_catalog.interval, pg_catalog.interval) IS 'Internal: current time less one or two retentions; NULL if one of them is NULL';
COMMENT ON FUNCTION @extschema@.idempotency_expiry() IS 'Internal: for each operation with a retention, the times that idempotency_fate() compares records with';
COMMENT ON FUNCTION @extschema@.idempotency_is_expired(pg_catalog.text, pg_catalog.text, pg_catalog.timestamptz) IS 'Internal: whether a purge would delete a record now, or leave a tombstone of it';
COMMENT ON FUNCTION @extschema@.idempotency_debit_state(pg_catalog.jsonb, pg_catalog.jsonb) IS 'Internal: state of a record in request_result';
COMMENT ON FUNCTION @extschema@.idempotency_credit_state(pg_catalog.int8) IS 'Internal: state of a record in processed_message';
COMMENT ON FUNCTION @extschema@.idempotency_acceptance_state(pg_catalog.jsonb, pg_catalog.jsonb) IS 'Internal: state of a record in accepted_message';
COMMENT ON FUNCTION @extschema@.idempotency_record_tables() IS 'Internal: tables that hold records, and the SQL by which they are purged and erased';
COMMENT ON FUNCTION @extschema@.idempotency_forget_rows(pg_catalog.text, pg_catalog.int8, pg_catalog.text, pg_catalog.text) IS 'Internal: erases requests and replies, for forget_request() and forget_scope()';
COMMENT ON FUNCTION @extschema@.forget_scope(pg_catalog.text) IS 'Erases the stored requests and responses of a scope, such as an account, a tenant or a subscriber, and returns their number. Tombstones remain, which refuse duplicates. Errors: 22023 invalid argument, 42501 scope not granted';
COMMENT ON FUNCTION @extschema@.forget_request(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Erases a stored request and its response, and returns whether there was one. A tombstone remains: a retry is refused as gone, a redelivery changes nothing. Errors: 22023 invalid argument, 42501 scope not granted, 55000 not finished';
COMMENT ON TRIGGER idempotency_purge_state_replicated ON @extschema@.idempotency_purge_state IS 'Skips replicated rows: block numbers are those of this server';
COMMENT ON FUNCTION @extschema@.idempotency_begin_round() IS 'Internal: begins a round of purging, and returns its number';
COMMENT ON FUNCTION @extschema@.idempotency_offer_processor() IS 'Internal: pauses a long purge for a moment, so that other sessions can run';
COMMENT ON FUNCTION @extschema@.purge_idempotency_batch(pg_catalog.int4) IS 'Purges up to max_rows expired records in the current transaction and returns their number, 0 if there is none. Errors: 22023 invalid argument, 42501 not granted';
COMMENT ON PROCEDURE @extschema@.purge_idempotency(pg_catalog.int4, pg_catalog.int8, pg_catalog.interval) IS 'Purges all expired records, each batch in its own transaction, and continues where an interrupted call has ended. Errors: 22023 invalid argument, 25001 inside a transaction block, 42501 not granted';
COMMENT ON VIEW @extschema@.idempotency_purge_progress IS 'Progress of the latest round of purging in each table, updated after each batch';
COMMENT ON CONSTRAINT idempotency_grant_access_check ON @extschema@.idempotency_grant IS 'Valid values';
COMMENT ON FUNCTION @extschema@.idempotency_object() IS 'Internal: functions and views of the extension, with the privilege to call or read each and its access control list';
COMMENT ON FUNCTION @extschema@.idempotency_privilege() IS 'Internal: privileges that come with each access, for grant_idempotency() and revoke_idempotency()';
COMMENT ON FUNCTION @extschema@.idempotency_sync_privileges(pg_catalog.regrole) IS 'Internal: grants and revokes a role''s privileges according to idempotency_grant';
COMMENT ON FUNCTION @extschema@.idempotency_sync_grants() IS 'Restores the privileges of all roles in idempotency_grant, as after a restore without privileges or an update of the extension; for the owner of the tables';
COMMENT ON FUNCTION @extschema@.idempotency_sync_owner() IS 'Gives a new owner of the tables the right to call and grant the functions, and revokes it from the previous one; for a superuser. Errors: 42501 not a superuser';
COMMENT ON FUNCTION @extschema@.grant_idempotency(pg_catalog.regrole, pg_catalog.text, pg_catalog.text[], pg_catalog.text) IS 'Grants a role access use, read, support or operate to the given scopes, or to the scope that a configuration parameter contains at the time of a call; replaces an earlier grant of the same access. Errors: 22023 invalid argument, 42501 not the owner';
COMMENT ON FUNCTION @extschema@.revoke_idempotency(pg_catalog.regrole, pg_catalog.text) IS 'Revokes one access, or every access, from a role. Errors: 22023 invalid argument, 42501 not the owner';
COMMENT ON FUNCTION @extschema@.idempotency_has_access(pg_catalog.text, pg_catalog.text) IS 'Internal: whether the current user was granted an access to a scope, or to every scope if none is given, for the views';
COMMENT ON FUNCTION @extschema@.idempotency_sees_account(pg_catalog.int8) IS 'Internal: whether row security lets the current user see an account, for the views';
COMMENT ON FUNCTION @extschema@.idempotency_counters() IS 'Internal: calls that this server has counted, for idempotency_metrics';
COMMENT ON FUNCTION @extschema@.idempotency_next_statement(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Internal: statement that idempotency_attention and explain_request() suggest';
COMMENT ON VIEW @extschema@.idempotency_keys IS 'Keys of all tables, for the scopes that the current user may read. Requests and responses are NULL without access support or operate, tokens without operate. For a single key use explain_request(), which needs no scan';
COMMENT ON VIEW @extschema@.idempotency_estimate IS 'Estimated number, size and expired records of each operation, from a sample; used by idempotency_attention and idempotency_metrics';
COMMENT ON VIEW @extschema@.idempotency_attention IS 'What needs attention: attempts that are stale or whose outcome is unknown, for the scopes that the current user may read; with access to all scopes also prepared transactions that hold keys, and expired records that are not purged';
COMMENT ON COLUMN @extschema@.idempotency_attention.since IS 'Time since which it needs attention; a recent entry may resolve itself';
COMMENT ON COLUMN @extschema@.idempotency_attention.situation IS 'What has happened, and what to find out first';
COMMENT ON COLUMN @extschema@.idempotency_attention.next_statement IS 'Statement to run next';
COMMENT ON VIEW @extschema@.idempotency_metrics IS 'Metrics of each operation, for users with access to all scopes. Columns ending in _total are counters, which restart with the server; they include calls that were rolled back';
COMMENT ON COLUMN @extschema@.idempotency_metrics.operation IS 'Operation; (others) is the sum of those that are not counted separately';
COMMENT ON COLUMN @extschema@.idempotency_metrics.replayed_total IS 'Retries that got the stored response';
COMMENT ON COLUMN @extschema@.idempotency_metrics.refused_total IS 'Calls that ended in a business refusal: a stored one, or insufficient balance';
COMMENT ON COLUMN @extschema@.idempotency_metrics.mismatched_total IS 'Calls refused because their key was reused with a different request';
COMMENT ON COLUMN @extschema@.idempotency_metrics.gone_total IS 'Calls refused because their key was abandoned or its record purged';
COMMENT ON COLUMN @extschema@.idempotency_metrics.waited_total IS 'Calls that waited for another transaction holding their key';
COMMENT ON COLUMN @extschema@.idempotency_metrics.in_progress_total IS 'Calls refused because another transaction or attempt held their key for longer than they would wait';
COMMENT ON COLUMN @extschema@.idempotency_metrics.replay_age_seconds IS 'Age of the oldest record that was replayed; if it comes near the retention, that is too short';
COMMENT ON COLUMN @extschema@.idempotency_metrics.retention_seconds IS 'Retention of the operation; NULL means for ever';
COMMENT ON COLUMN @extschema@.idempotency_metrics.running_attempts IS 'Attempts with a valid lease';
COMMENT ON COLUMN @extschema@.idempotency_metrics.stale_attempts IS 'Attempts whose lease has expired';
COMMENT ON COLUMN @extschema@.idempotency_metrics.unknown_attempts IS 'Attempts whose outcome is unknown';
COMMENT ON COLUMN @extschema@.idempotency_metrics.unsettled_age_seconds IS 'Time since the oldest lease of a stale or unknown attempt has expired';
COMMENT ON COLUMN @extschema@.idempotency_metrics.records IS 'Estimated number of records';
COMMENT ON COLUMN @extschema@.idempotency_metrics.expired_records IS 'Estimated number of expired records that are not purged';
COMMENT ON COLUMN @extschema@.idempotency_metrics.expired_age_seconds IS 'Time since the oldest of them has expired';
COMMENT ON COLUMN @extschema@.idempotency_metrics.size_bytes IS 'Estimated size of the records, with indexes';
COMMENT ON COLUMN @extschema@.idempotency_metrics.counted_since IS 'Start of the _total counters; NULL if nothing was counted';
COMMENT ON COLUMN @extschema@.idempotency_metrics.not_counted_because IS 'Reason why the _total columns are NULL';
COMMENT ON COLUMN @extschema@.idempotency_metrics.scraped_at IS 'Current time';
COMMENT ON COLUMN @extschema@.idempotency_metrics.without_key IS 'Calls without a key among executed_total and refused_total, whose retries are not recognised';
COMMENT ON FUNCTION @extschema@.idempotency_look(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Internal: state of a key and the transaction that holds it, for explain_request()';
COMMENT ON FUNCTION @extschema@.explain_request(pg_catalog.text, pg_catalog.text, pg_catalog.text) IS 'Explains in plain text what happened to a key, which transaction holds it, and what to do next. Shows no request or response, and never waits. Errors: 22023 invalid argument, 42501 scope not granted';
COMMENT ON FUNCTION @extschema@.idempotency_table_access() IS 'Lists how calls in the current transaction access each table, direct or spi (plain SQL), and why it is not direct';
COMMENT ON FUNCTION @extschema@.idempotency_last_table_access() IS 'Returns how the latest call of this session accessed its tables, direct or spi (plain SQL); NULL before the first call';
COMMENT ON FUNCTION @extschema@.idempotency_latest_access() IS 'Internal: earlier name of idempotency_last_table_access(), which dumps may still grant';
COMMENT ON FUNCTION @extschema@.idempotency_table_changes() IS 'Internal: how the tables differ from those that were installed, for verify_idempotency()';
COMMENT ON FUNCTION @extschema@.idempotency_count_rows(pg_catalog.regclass, pg_catalog.text, pg_catalog.text[]) IS 'Internal: number of rows that meet each condition, and of duplicate keys, read without indexes, for verify_idempotency()';
COMMENT ON FUNCTION @extschema@.idempotency_places_by_table(pg_catalog.regclass, pg_catalog.text) IS 'Internal: row identifiers that a scan of the table finds, for verify_idempotency()';
COMMENT ON FUNCTION @extschema@.idempotency_places_by_index(pg_catalog.regclass, pg_catalog.text, pg_catalog.text) IS 'Internal: row identifiers that a scan of the index finds, for verify_idempotency()';
COMMENT ON FUNCTION @extschema@.verify_idempotency() IS 'Checks tables, indexes, constraints and grants, and returns one row per problem, with a statement that shows or repairs it; no row means that there is none. Errors: 42501 no privilege to read the tables';

-- What is new belongs to the owner of the other functions, whichever superuser runs the update, and is for the owner of the
-- tables, whatever the default privileges say.
DO $do$
DECLARE
    path CONSTANT pg_catalog.text := pg_catalog.current_setting('search_path');
    new CONSTANT pg_catalog.regprocedure[] := ARRAY[
        '@extschema@.idempotency_latest_access()',
        '@extschema@.accept_positions(pg_catalog.text, pg_catalog.text, pg_catalog.int8[], pg_catalog.interval)',
        '@extschema@.idempotency_keep_local()',
        '@extschema@.retry_attempt(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.uuid, pg_catalog.text)',
        '@extschema@.idempotency_require_columns(pg_catalog.text, pg_catalog.text, pg_catalog.text[], pg_catalog.int4)',
        '@extschema@.idempotency_imported(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.jsonb, pg_catalog.jsonb, pg_catalog.int4)',
        '@extschema@.idempotency_read_requests(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.int4)',
        '@extschema@.idempotency_write_requests(pg_catalog.text, pg_catalog.text, pg_catalog.int4, pg_catalog.text)',
        '@extschema@.idempotency_require_import(pg_catalog.text, pg_catalog.text, pg_catalog.text, pg_catalog.int4)',
        '@extschema@.find_request_import_conflicts(pg_catalog.text, pg_catalog.text, pg_catalog.text)',
        '@extschema@.import_requests(pg_catalog.text, pg_catalog.text, pg_catalog.int4, pg_catalog.text)'
    ];
BEGIN
    -- So that the names in these commands have their schema.
    PERFORM pg_catalog.set_config('search_path', 'pg_catalog, pg_temp', true);
    PERFORM @extschema@.idempotency_execute(pg_catalog.array_agg(pg_catalog.format('ALTER ROUTINE %s OWNER TO %s', p.oid::pg_catalog.regprocedure, o.proowner::pg_catalog.regrole)))
      FROM pg_catalog.pg_proc AS p
      JOIN pg_catalog.pg_proc AS o ON o.oid OPERATOR(pg_catalog.=) '@extschema@.grant_idempotency(regrole, text, text[], text)'::pg_catalog.regprocedure AND o.proowner OPERATOR(pg_catalog.<>) p.proowner
     WHERE p.oid OPERATOR(pg_catalog.=) ANY (new);
    PERFORM @extschema@.idempotency_execute(pg_catalog.array_agg(pg_catalog.format('REVOKE ALL ON ROUTINE %s FROM %s CASCADE', p.oid::pg_catalog.regprocedure,
               CASE WHEN a.grantee OPERATOR(pg_catalog.=) 0 THEN 'PUBLIC' ELSE a.grantee::pg_catalog.regrole::pg_catalog.text END)))
      FROM pg_catalog.pg_proc AS p
     CROSS JOIN LATERAL pg_catalog.aclexplode(COALESCE(p.proacl, pg_catalog.acldefault('f', p.proowner))) AS a
     WHERE p.oid OPERATOR(pg_catalog.=) ANY (new) AND a.grantee OPERATOR(pg_catalog.<>) p.proowner;
    PERFORM @extschema@.idempotency_execute(pg_catalog.array_agg(pg_catalog.format('GRANT EXECUTE ON ROUTINE %s TO %s WITH GRANT OPTION',
               p.oid::pg_catalog.regprocedure, c.relowner::pg_catalog.regrole)))
      FROM pg_catalog.pg_proc AS p
      JOIN pg_catalog.pg_class AS c ON c.oid OPERATOR(pg_catalog.=) '@extschema@.idempotency_grant'::pg_catalog.regclass
     WHERE p.oid OPERATOR(pg_catalog.=) ANY (new) AND p.prorettype OPERATOR(pg_catalog.<>) 'pg_catalog.trigger'::pg_catalog.regtype;
    PERFORM pg_catalog.set_config('search_path', path, true);
END
$do$;
