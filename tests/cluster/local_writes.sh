#!/usr/bin/env bash
# A record on another node commits together with a write to a table that Citus does not manage.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/nodes.sh"
join
distribute
worker=$(worker_of idempotency_record s)
export PGUSER=keeper
setup -c 'INSERT INTO account VALUES (1, 1000)'
PGUSER=postgres on_every_node -c 'CREATE TABLE booking (key text)' -c 'GRANT ALL ON booking TO keeper'
book() { printf "SELECT count(*) FROM booking; INSERT INTO booking VALUES ('%s')" "$1"; }
state() { run -c "SELECT state FROM find_request($1)"; }

# conflicts NODE CALL: runs the call and a booking in a transaction whose COMMIT fails.
conflicts() {
    hold "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE; SELECT $2; $(book lost)" "$1"
    on "$1" -c "BEGIN ISOLATION LEVEL SERIALIZABLE; $(book other); COMMIT" >/dev/null
    release COMMIT
    check "COMMIT fails after $2" 40001 "$RELEASED"
}
# entry KIND TABLE VALUE: prints the node to connect to: the coordinator, or a worker that does not store VALUE.
entry() { if [ "$1" = coordinator ]; then echo "${NODES[0]}"; else other_workers "$(worker_of "$2" "$3")" | tail -n 1; fi; }
for kind in coordinator worker; do
    node=$(entry $kind idempotency_record s)
    conflicts "$node" "run_sql_once('s', 'op:v1', '$kind', '1', 'SELECT 1')"
    check "  on the $kind, and the key is free" '' "$(state "'s', 'op:v1', '$kind'")"
    setup -c "SELECT begin_attempt('s', 'call:v1', '$kind', '1', '1 hour', md5('')::uuid)"
    conflicts "$node" "complete_attempt('s', 'call:v1', '$kind', md5('')::uuid, '1')"
    check '  and the attempt is unfinished' in_progress "$(state "'s', 'call:v1', '$kind'")"
    conflicts "$(entry $kind accepted_message s)" "accept_message('s', '$kind')"
    check '  and the message is new' '' "$(state "'s', 'accept:v1', '$kind'")"
    conflicts "$(entry $kind account 1)" "debit_once(1, '$kind', 1)"
    check '  and nothing is debited' 1000 "$(run -c 'SELECT balance FROM account')"
done

# prepared KEY STATEMENTS: begins an attempt and runs STATEMENTS in one transaction. Prints the number of PREPARE
# TRANSACTION commands that Citus sends, plus the number of errors.
prepared() {
    run -c 'SET citus.log_remote_commands = on' -c "BEGIN; SELECT begin_attempt('s', 'call:v1', '$1', '1'); $2; COMMIT" |
        grep -cE 'issuing PREPARE TRANSACTION|ERROR' || true
}
check 'without a local write, the commit has one phase' 0 "$(prepared a 'SELECT 1')"
check 'with one it has two, even if the transaction has become read-only' '1 in_progress' \
    "$(prepared b "$(book b); SET TRANSACTION READ ONLY") $(state "'s', 'call:v1', 'b'")"
for node in $(other_workers "$worker"); do ctl "$node" stop -m fast -w; done
check '  and needs no other worker' '1 in_progress' "$(prepared c "$(book c)") $(state "'s', 'call:v1', 'c'")"
echo ok
