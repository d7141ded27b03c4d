#!/usr/bin/env bash
# verify_idempotency() reports changed objects, and the installer repairs or reports them.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

export PGOPTIONS='-c search_path=idempotency -c client_min_messages=warning'
is 'it installs' "$(install)" ''
as tenant -c "SELECT grant_idempotency('app', 'use', '{*}'), grant_idempotency('operator', 'read', '{*}')" >/dev/null
problems() { as tenant -c 'SELECT problem FROM verify_idempotency()' | paste -sd ';' -; }
dump -s >"$WORK/healthy"
is 'a new installation has no problem' "$(problems)" ''

as tenant <<'SQL'
DROP TRIGGER idempotency_record_finished ON idempotency_record;
ALTER TABLE operation_contract DISABLE TRIGGER idempotency_contract_supported;
-- Like pg_restore --disable-triggers, this leaves a trigger that no longer fires in replica mode.
ALTER TABLE idempotency_record ENABLE TRIGGER idempotency_test_rolled_back;
CREATE OR REPLACE TRIGGER idempotency_attempt_history_changed BEFORE UPDATE ON idempotency_attempt_history
    FOR EACH ROW WHEN (false) EXECUTE FUNCTION idempotency_refuse_change();
DROP FUNCTION find_position;
DROP VIEW idempotency_metrics;
SQL
is 'triggers, functions and views are checked' "$(problems)" "$(paste -sd ';' - <<'TEXT'
trigger "idempotency_attempt_history_changed" was changed
the role lacks privileges that the grant gives
trigger "idempotency_record_finished" is missing
trigger "idempotency_test_rolled_back" was changed
trigger "idempotency_contract_supported" is disabled
function find_position(text, text) is missing: run idempotency.sql again
view idempotency_metrics is missing: run idempotency.sql again
TEXT
)"
is 'the installer warns about each trigger' "$(install | grep -o WARNING | wc -l)" 4
is 'and restores all of them, with their privileges' "$(dump -s | diff "$WORK/healthy" -)" ''
is 'an unfinished reservation cannot commit' "$(output app -c "SELECT FROM reserve_request('s', 'a:v1', 'k', '1')")" 55000

as tenant <<'SQL'
DROP INDEX idempotency_record_unfinished_idx;
ALTER TABLE account DROP CONSTRAINT account_balance_check;
ALTER TABLE accepted_message DROP CONSTRAINT accepted_message_pkey;
ALTER TABLE accepted_position SET UNLOGGED;
SQL
is 'indexes, constraints and logging are checked' "$(problems)" "$(paste -sd ';' - <<'TEXT'
index "accepted_message_pkey" is missing
the table is unlogged, and a crash empties it
constraint "account_balance_check" is missing
index "idempotency_record_unfinished_idx" is missing
TEXT
)"
is 'the installer reports what needs a scan to repair' "$(install | grep -o WARNING | wc -l)" 4
as tenant -c 'SELECT next_statement FROM verify_idempotency()' | as tenant
is 'the reported statements repair it' "$(dump -s | diff "$WORK/healthy" -)" ''

as tenant <<'SQL'
ALTER TABLE accepted_position ALTER stream TYPE text COLLATE "default", ALTER position TYPE int4,
    DROP CONSTRAINT accepted_position_pkey, ADD PRIMARY KEY (subscriber, stream, position);
SQL
is 'collations, types and keys are checked' "$(problems)" \
    'column "position" is not of type int8;column "stream" does not have collation "C";constraint "accepted_position_pkey" was changed'

as tenant -c "INSERT INTO idempotency_record (scope, operation, request_key) VALUES ('s', 'a:v1', 'k')"
is 'records are checked' "$(output tenant -c "SELECT problem, rows FROM verify_idempotency() WHERE table_name = 'idempotency_record'")" \
    'reserved and never finished|1'
is 'only the owner verifies' "$(output operator -c 'SELECT verify_idempotency()')" 42501

as tenant -c 'DROP TABLE accepted_position CASCADE'
is 'the installer does not replace a missing table by an empty one' "$(install)" 42P01
