#!/usr/bin/env bash
# verify_idempotency() reports changed objects, and the installer repairs or reports them.
# SQLSTATE 55000 is object_not_in_prerequisite_state, 42501 is insufficient_privilege, 42P01 is undefined_table.
. tests/hosted/lib/checks.sh
PGOPTIONS+=' -c client_min_messages=warning'
install_edition sql
grant app use operator read
dump -s >"$WORK/healthy"
check 'a new installation has no problem' '' "$(problems)"

# The installer can repair these changes.
run <<'SQL'
DROP TRIGGER idempotency_record_finished ON idempotency_record;
ALTER TABLE operation_contract DISABLE TRIGGER idempotency_contract_supported;
-- Like pg_restore --disable-triggers, this leaves a trigger that no longer fires in replica mode.
ALTER TABLE idempotency_record ENABLE TRIGGER idempotency_test_rolled_back;
CREATE OR REPLACE TRIGGER idempotency_attempt_history_changed BEFORE UPDATE ON idempotency_attempt_history
    FOR EACH ROW WHEN (false) EXECUTE FUNCTION idempotency_refuse_change();
DROP FUNCTION find_position;
DROP VIEW idempotency_metrics;
SQL
check 'changed triggers, functions and views are reported' 'trigger "idempotency_attempt_history_changed" was changed
the role lacks privileges that the grant gives
trigger "idempotency_record_finished" is missing
trigger "idempotency_test_rolled_back" was changed
trigger "idempotency_contract_supported" is disabled
function find_position(text, text) is missing: run idempotency.sql again
view idempotency_metrics is missing: run idempotency.sql again' "$(problems)"
check 'the installer warns about each of the four triggers' 4 "$(install | matching -o WARNING | wc -l)"
check 'the installer restores the objects and their privileges' '' "$(dump -s | differences "$WORK/healthy" -)"
check 'the restored trigger rejects an unfinished reservation' 55000 \
    "$(sqlstate_of run -U app -c "SELECT FROM reserve_request('s', 'a:v1', 'k', '1')")"

# Repairing these changes needs a table scan, so the installer leaves them to the owner.
run <<'SQL'
DROP INDEX idempotency_record_unfinished_idx;
ALTER TABLE account DROP CONSTRAINT account_balance_check;
ALTER TABLE accepted_message DROP CONSTRAINT accepted_message_pkey;
ALTER TABLE accepted_position SET UNLOGGED;
SQL
check 'changed indexes, constraints and logging are reported' 'index "accepted_message_pkey" is missing
the table is unlogged, and a crash empties it
constraint "account_balance_check" is missing
index "idempotency_record_unfinished_idx" is missing' "$(problems)"
check 'the installer warns about each of the four changes' 4 "$(install | matching -o WARNING | wc -l)"
run -c 'SELECT next_statement FROM verify_idempotency()' | run
check 'the reported statements restore the schema' '' "$(dump -s | differences "$WORK/healthy" -)"

run <<'SQL'
ALTER TABLE accepted_position ALTER stream TYPE text COLLATE "default", ALTER position TYPE int4,
    DROP CONSTRAINT accepted_position_pkey, ADD PRIMARY KEY (subscriber, stream, position);
SQL
check 'changed types, collations and keys are reported' 'column "position" is not of type int8
column "stream" does not have collation "C"
constraint "accepted_position_pkey" was changed' "$(problems)"

run -c "INSERT INTO idempotency_record (scope, operation, request_key) VALUES ('s', 'a:v1', 'k')"
check 'an unfinished record is reported' 'problem=reserved and never finished rows=1' \
    "$(named run -c "SELECT problem, rows FROM verify_idempotency() WHERE table_name = 'idempotency_record'")"
check 'only the owner can verify' 42501 "$(sqlstate_of run -U operator -c 'SELECT verify_idempotency()')"

run -c 'DROP TABLE accepted_position CASCADE'
check 'the installer does not replace a missing table by an empty one' 42P01 "$(sqlstate_of install)"
