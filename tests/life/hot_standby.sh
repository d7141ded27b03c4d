#!/usr/bin/env bash
# A hot standby replays retries, also on the direct access path, and rejects first calls with 25006. It detects table
# changes made on the primary, and accepts first calls after promotion.
. tests/harness/scenario.sh
. tests/harness/session.sh
. tests/harness/standby.sh
READ_ONLY_TRANSACTION=25006
BALANCE=1000 DEBIT=100 CREDIT=5 ECHO="'echo(text[], text[], jsonb[])'"
new_database replicated
sql >/dev/null <<SQL
CREATE EXTENSION idempotency;
INSERT INTO account VALUES (1, $BALANCE);
SELECT debit_once(1, 'k', $DEBIT), consume_once('s', md5('k')::uuid, 1, $CREDIT);
SELECT state FROM run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 7');
SELECT accept_message('s', 'k');
CREATE FUNCTION echo(text[], text[], jsonb[])
    RETURNS TABLE (ordinality bigint, response jsonb) LANGUAGE sql AS 'SELECT n, r FROM unnest(\$3) WITH ORDINALITY AS u (r, n)';
SELECT debit_batch('{1}', '{refused}', '{$((BALANCE * 2))}'), run_batch('{s}', 'test:v1', '{item}', '{8}', $ECHO);
SQL

# The standby starts from a base backup. 'run' still connects to the primary.
on_standby() { run -h "$STANDBY" "$@"; }
wait_for_standby() { wait_for t on_standby -c "SELECT pg_last_wal_replay_lsn() >= '$(run -c 'SELECT pg_current_wal_lsn()')'"; }
create_standby
standby_ctl start
wait_for_standby
check 'the standby is in recovery' t "$(on_standby -c 'SELECT pg_is_in_recovery()')"

# The standby receives retries of the primary's calls.
retry="SELECT debit_once(1, 'k', $DEBIT)"
access_path='SELECT idempotency_last_table_access()'
response="{\"balance\": $((BALANCE - DEBIT))}"
check 'a retry on the standby returns the first response' "$response" "$(on_standby -c "$retry")"
check 'a retry uses direct access by default' "$response"$'\ndirect' "$(on_standby -c "$retry" -c "$access_path")"
check 'a retry can use SPI' "$response"$'\nspi' \
    "$(on_standby -c 'SET idempotency.table_access = spi' -c "$retry" -c "$access_path")"
check 'debit_request reports a replay' completed \
    "$(on_standby -c "SELECT state FROM debit_request(1, 'k', $DEBIT) WHERE replayed")"
check 'a redelivered message returns NULL' t \
    "$(on_standby -c "SELECT consume_once('s', md5('k')::uuid, 1, $CREDIT) IS NULL")"
check 'run_sql_once replays its response' 7 \
    "$(on_standby -c "SELECT response FROM run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 7') WHERE replayed")"
check 'find_request finds a used key' completed "$(on_standby -c "SELECT state FROM find_request('1', 'debit:v1', 'k')")"
check 'find_request finds no unused key' 0 "$(on_standby -c "SELECT count(*) FROM find_request('1', 'debit:v1', 'new')")"
check_match 'a retry with another amount is rejected' 'ERROR:  22023: idempotency key reused with different request' \
    "$(fails on_standby -v VERBOSITY=verbose -c "SELECT debit_once(1, 'k', $DEBIT + 1)")"

# REPEATABLE READ is the highest isolation level that a standby allows.
repeatable_read="default_transaction_isolation = 'repeatable read'"
check 'each kind of retry is replayed at REPEATABLE READ' "$response"$'\nt\n7\nf\ndirect' \
    "$(on_standby -c "SET $repeatable_read" -c "$retry" \
        -c "SELECT consume_once('s', md5('k')::uuid, 1, $CREDIT) IS NULL" \
        -c "SELECT response FROM run_sql_once('s', 'test:v1', 'k', '1', 'SELECT 7')" \
        -c "SELECT accept_message('s', 'k')" -c "$access_path")"

for setting in 'idempotency.table_access = '{auto,spi} "$repeatable_read"; do
    check "$setting: the standby replays batches" 'completed refused failed 7 8' "$(on_standby -c "SET $setting" \
        -c "SELECT verdict FROM debit_batch('{1,1,99}', '{k,refused,k}', '{$DEBIT,$((BALANCE * 2)),1}')" \
        -c "SELECT response FROM run_batch('{s,s}', 'test:v1', '{k,item}', '{1,8}', $ECHO)" | paste -sd ' ' -)"
    for call in "debit_once(1, 'new', $DEBIT)" "consume_once('s', md5('new')::uuid, 1, $CREDIT)" \
        "accept_message('s', 'new')" "run_sql_once('s', 'test:v1', 'new', '1', 'SELECT 7')" \
        "reserve_request('s', 'test:v1', 'new', '1')" "debit_batch('{1}', '{new}', '{1}')" \
        "run_batch('{s}', 'test:v1', '{new}', '{1}', $ECHO)"; do
        check "$setting: the standby rejects the first call $call" $READ_ONLY_TRANSACTION \
            "$(sqlstate_of on_standby -c "SET $setting" -c "SELECT $call")"
    done
done

# One session stays open on the standby while the primary alters the table.
open_session -h "$STANDBY"
check 'the open session uses direct access' "$response"$'\ndirect' "$(in_session "$retry; $access_path")"
run -c 'ALTER TABLE request_result ADD COLUMN extra int DEFAULT 7'
wait_for_standby
if [ "$EDITION" = extension ]; then
    check_match 'the session warns of the new column, and uses SPI' \
        $'^WARNING: .*"extra".*\n[{]"balance": '"$((BALANCE - DEBIT))"$'[}]\nspi$' \
        "$(in_session "$retry; $access_path")"
fi
check 'the session replays from the altered table' "$response" "$(in_session "$retry")"
run -c 'ALTER TABLE request_result DROP COLUMN extra' -c 'VACUUM FULL request_result'
later_debit="SELECT debit_once(1, 'later', 1)"
later_balance=$((BALANCE - DEBIT + CREDIT - 1))
later_response="{\"balance\": $later_balance}"
sql -c "$later_debit" >/dev/null
wait_for_standby
check 'the session uses direct access on the rebuilt table' "$response"$'\ndirect' "$(in_session "$retry; $access_path")"
check 'the session replays a debit made after the rebuild' "$later_response" "$(in_session "$later_debit")"

# With WAL replay paused, the standby does not find the primary's newer keys, and must not run their effects.
on_standby -c 'SELECT FROM pg_wal_replay_pause()'
wait_for paused on_standby -c 'SELECT pg_get_wal_replay_pause_state()'
unseen_debit="SELECT debit_once(1, 'unseen', 1)"
unseen_balance=$((later_balance - 1))
unseen_response="{\"balance\": $unseen_balance}"
check 'the primary debits while the standby is paused' "$unseen_response" "$(run -c "$unseen_debit")"
check 'the paused standby does not find the new key' 0 \
    "$(on_standby -c "SELECT count(*) FROM find_request('1', 'debit:v1', 'unseen')")"
check 'the paused standby rejects a retry of the new key' $READ_ONLY_TRANSACTION "$(sqlstate_of on_standby -c "$unseen_debit")"
check 'the paused standby replays an older key' "$later_response" "$(on_standby -c "$later_debit")"
on_standby -c 'SELECT FROM pg_wal_replay_resume()'
wait_for_standby
check 'the resumed standby replays the new key' "$unseen_response" "$(on_standby -c "$unseen_debit")"

standby_ctl promote -w
check 'after promotion, the session makes a first call' "{\"balance\": $((unseen_balance - DEBIT))}" \
    "$(in_session "SELECT debit_once(1, 'promoted', $DEBIT)")"
check 'after promotion, the session replays a new key' t \
    "$(in_session "SELECT replayed FROM debit_request(1, 'promoted', $DEBIT)")"
check 'after promotion, the session replays an old key' "$response"$'\ndirect' "$(in_session "$retry; $access_path")"
close_session
