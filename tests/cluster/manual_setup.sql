-- The set-up that the manual of 0.2.0 described.
\connect - keeper
SELECT run_command_on_all_nodes(
    'ALTER TABLE idempotency.processed_message DROP CONSTRAINT processed_message_account_id_fkey');
SELECT create_distributed_table('idempotency.account', 'account_id');
SELECT create_distributed_table('idempotency.request_result', 'account_id', colocate_with => 'idempotency.account');
SELECT create_distributed_table('idempotency.processed_message', 'message_id');
SELECT create_distributed_table('idempotency.idempotency_record', 'scope');
SELECT create_distributed_table('idempotency.accepted_message', 'subscriber');
SELECT create_distributed_table('idempotency.accepted_position', 'subscriber', colocate_with => 'idempotency.accepted_message');
\connect - postgres
SET citus.enable_unsafe_triggers = on;
SELECT create_distributed_table('idempotency.idempotency_attempt_history', 'scope',
                                colocate_with => 'idempotency.idempotency_record');
SELECT create_reference_table('idempotency.idempotency_provider_secret');
RESET citus.enable_unsafe_triggers;
SELECT create_distributed_function('idempotency.debit_once(bigint, text, bigint)',
                                   'account_id', colocate_with => 'idempotency.account');
SELECT create_distributed_function('idempotency.debit_request(bigint, text, bigint)',
                                   'account_id', colocate_with => 'idempotency.account');
SELECT create_distributed_function('idempotency.consume_once(text, uuid, bigint, bigint, jsonb)',
                                   'account_id', colocate_with => 'idempotency.account');
SELECT create_distributed_function('idempotency.run_once(text, text, text, jsonb, regprocedure, integer, interval)',
                                   'scope', colocate_with => 'idempotency.idempotency_record');
SELECT create_distributed_function('idempotency.run_sql_once(text, text, text, jsonb, text, integer, interval)',
                                   'scope', colocate_with => 'idempotency.idempotency_record');
SELECT create_distributed_function('idempotency.find_request(text, text, text)',
                                   'scope', colocate_with => 'idempotency.idempotency_record');
SELECT create_distributed_function('idempotency.accept_message(text, text, jsonb, interval)',
                                   'subscriber', colocate_with => 'idempotency.accepted_message');
SELECT create_distributed_function('idempotency.accept_messages(text, text[], jsonb[], interval)',
                                   'subscriber', colocate_with => 'idempotency.accepted_message');
\connect - keeper
SELECT * FROM run_command_on_all_nodes($$DO $do$ BEGIN
    SET LOCAL citus.enable_ddl_propagation = off;
    PERFORM idempotency.grant_idempotency('app', 'use', scopes => '{*}');
END $do$ $$);
