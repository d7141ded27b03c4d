#!/usr/bin/env bash
# A call rolls back with its statement in every autocommit context, whether or not the functions are distributed.
. tests/cluster/nodes.sh
create_cluster
distribute_tables
create_ledger
export PGUSER=keeper

# A row in before_row, after_row or at_commit triggers the call that its kind names. The kind 'failure' raises an error.
setup <<'SQL'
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
row_counts() {
    for table in accepted_message accepted_position request_result idempotency_record effect receipt; do
        echo "SELECT count(*) AS $table FROM $table HAVING count(*) > 0;"
    done | named run
}
# check_raises PSQL_ARGUMENT...: P0001 is the SQLSTATE of RAISE, and of a debit that exceeds the balance.
check_raises() { check "the statement fails: ${*: -1}" 'ERROR:  P0001' "$(fails run -v VERBOSITY=sqlstate "$@")"; }

for functions in local distributed; do
    if [ $functions = distributed ]; then PGUSER=postgres distribute; fi
    # The call for the first row succeeds, and then the second row fails the statement.
    for kind in condition constant batch position debit request attempt; do
        check_raises -c "INSERT INTO after_row VALUES ('$kind'), ('failure')"
        check_raises -c "INSERT INTO at_commit VALUES ('$kind'), ('failure')"
        printf '%s\n' $kind failure | check_raises -c 'COPY before_row FROM STDIN'
    done

    # The call itself fails, after it has reserved its key.
    check_raises -c "INSERT INTO receipt VALUES (1, debit_once(1, 'values', 5000000))"
    check_raises -c "PREPARE p (jsonb) AS SELECT \$1" -c "EXECUTE p(debit_once(1, 'argument', 5000000))"
    check_raises -c "PREPARE p (text) AS SELECT \$1" \
        -c "EXECUTE p(run_once('s', 'op:v1', 'k', '[\"s\", \"k\"]', 'failing_effect(jsonb)')::text)"
    check_raises -c 'SET citus.function_opens_transaction_block = off' -c "SELECT debit_once(1, 'setting', 5000000)"
    check "with $functions functions, no table has rows" '' "$(row_counts)"
done

setup -c "INSERT INTO after_row
    SELECT unnest('{condition, constant, batch, position, debit, request}'::text[]) FROM generate_series(1, 2)"
check 'a call that is triggered twice is applied once' \
    'accepted_message=3 accepted_position=1 request_result=1 idempotency_record=1 effect=1 receipt=2' "$(row_counts)"
check_ledger 'at the end'
