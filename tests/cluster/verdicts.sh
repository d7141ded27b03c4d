#!/usr/bin/env bash
# On the coordinator and on a worker, the manual's statements for many verdicts record exactly those that they print.
. tests/cluster/nodes.sh
create_cluster
distribute
as_keeper -c "SELECT grant_idempotency('app', 'operate', '{*}')"

# statement PAGE START: prints the page's statement that begins with START, without its semicolon and its ORDER BY.
statement() { sed -n "/^$2/,/;\$/p" "docs/$1.md" | sed "s/;\$//; s/ORDER BY 1//; s/'20 minutes'/'0'/" | grep .; }
report=$(statement recovery 'CREATE TEMP TABLE not_executed')
outage=$(statement recovery 'WITH outage')
chosen=$(statement reference-recovery 'WITH chosen')

# Of 20 crashed requests in different scopes, the provider has executed k-10 and k-20, which have another path.
crash() {
    setup -c 'DELETE FROM idempotency_record' -c 'DELETE FROM idempotency_attempt_history' \
        -c "SELECT begin_attempt('shop ' || n, 'http:v1', 'k-' || n,
                jsonb_build_object('path', CASE n % 10 WHEN 0 THEN '/payments' ELSE '/notes' END), '1 microsecond')
              FROM generate_series(1, 20) AS n"
}
keys() { matching -oE 'k-[0-9]+' | sort | xargs; }

# check_verdicts LABEL COUNT STATEMENT: runs STATEMENT on $node.
check_verdicts() {
    local printed
    crash
    printed=$(PGUSER=app on "$node" -c "${report/= \'k-2\'/NOT LIKE \'%0\'}" \
        -c 'CREATE TEMP TABLE picked AS SELECT provider_key FROM not_executed LIMIT 12' -c "$3" | keys)
    check "$1 prints $2 attempts" "$2" "$(wc -w <<<"$printed")"
    check "$1 prints no executed request" '' "$(matching 0 <<<"$printed")"
    check "$1 records only the printed verdicts" "$printed" \
        "$(run -c "SELECT request_key FROM idempotency_attempt_history WHERE event LIKE 'reconciled%'" | keys)"
}

for node in "$COORDINATOR" "${WORKERS[0]}"; do
    for verdicts in "$outage" "$chosen"; do
        name=${verdicts%% AS *}
        check_verdicts "$name" 18 "$verdicts"
        check_verdicts "$name with a join" 12 "$verdicts JOIN picked USING (provider_key) ORDER BY 1"
        check_verdicts "$name with a limit" 5 "$verdicts ORDER BY 1 LIMIT 5"
    done
done
