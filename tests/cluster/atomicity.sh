#!/usr/bin/env bash
# A call rolls back with its statement in every autocommit context, whether or not the functions are distributed.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute_tables
ledger
PGUSER=keeper setup <<'SQL'
CREATE TABLE receipt (id int, response jsonb);
SELECT create_distributed_table('receipt', 'id');
CREATE FUNCTION failing_effect(request jsonb) RETURNS jsonb LANGUAGE plpgsql AS
    $$BEGIN PERFORM effect(request); RAISE 'failed'; END$$;
CREATE FUNCTION handle() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    CASE NEW.kind
        WHEN 'condition' THEN IF accept_message('s', NEW.kind) THEN INSERT INTO receipt VALUES (1); END IF;
        WHEN 'constant' THEN IF accept_message('s', 'constant') THEN INSERT INTO receipt VALUES (1); END IF;
        WHEN 'batch' THEN PERFORM FROM accept_messages('s', ARRAY[NEW.kind]);
        WHEN 'position' THEN PERFORM accept_position('s', NEW.kind, 1);
        WHEN 'debit' THEN PERFORM debit_once(1, NEW.kind, 1);
        WHEN 'request' THEN PERFORM FROM run_once('s', 'op:v1', NEW.kind, '["s", "request"]', 'effect(jsonb)');
        WHEN 'attempt' THEN PERFORM begin_attempt('s', 'op:v1', NEW.kind, '1');
        WHEN 'failure' THEN RAISE 'failed';
    END CASE;
    RETURN NEW;
END $$;
CREATE TABLE before_row (kind text);
CREATE TABLE after_row (kind text);
CREATE TABLE at_commit (kind text);
CREATE TRIGGER handle BEFORE INSERT ON before_row FOR EACH ROW EXECUTE FUNCTION handle();
CREATE TRIGGER handle AFTER INSERT ON after_row FOR EACH ROW EXECUTE FUNCTION handle();
CREATE CONSTRAINT TRIGGER handle AFTER INSERT ON at_commit INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION handle();
SQL
written() {
    printf 'SELECT count(*) FROM %s;\n' accepted_message accepted_position request_result idempotency_record effect receipt | run | xargs
}
# fails ARGUMENT...: the last psql command must raise P0001.
fails() { check "fails: ${*: -1}" 'ERROR:  P0001' "$(as_keeper -v VERBOSITY=sqlstate "$@")"; }

for functions in local distributed; do
    if [ $functions = distributed ]; then distribute; fi
    for kind in condition constant batch position debit request attempt; do
        fails -c "INSERT INTO after_row VALUES ('$kind'), ('failure')"
        fails -c "INSERT INTO at_commit VALUES ('$kind'), ('failure')"
        printf '%s\n' $kind failure | fails -c 'COPY before_row FROM STDIN'
    done
    fails -c "INSERT INTO receipt VALUES (1, debit_once(1, 'values', 5000000))"
    fails -c "PREPARE p (jsonb) AS SELECT \$1" -c "EXECUTE p(debit_once(1, 'argument', 5000000))"
    fails -c "PREPARE p (text) AS SELECT \$1" -c "EXECUTE p(run_once('s', 'op:v1', 'k', '[\"s\", \"k\"]', 'failing_effect(jsonb)')::text)"
    fails -c 'SET citus.function_opens_transaction_block = off' -c "SELECT debit_once(1, 'setting', 5000000)"
    check "$functions functions: nothing was committed" '0 0 0 0 0 0' "$(written)"
done
PGUSER=keeper setup -c "INSERT INTO after_row SELECT unnest('{condition, constant, batch, position, debit, request}'::text[]) FROM generate_series(1, 2)"
check 'redeliveries are applied once' '3 1 1 1 1 2' "$(written)"
ledger_holds 'afterwards'
echo ok
