#!/usr/bin/env bash
# Calls that are safe to retry, from a shell script with psql. Connects using PGHOST, PGPORT and so on.
set -euo pipefail

# Transient errors: a lost connection, a serialization failure, a deadlock, a key in use, or a server restart.
REPEAT='^(a lost connection|40001|40P01|55P03|57P0[123])'

# transaction NAME STATEMENT [VARIABLE=VALUE...]: prints the result, or prints the error and fails. psql replaces each
# :'VARIABLE' in the statement with its quoted value, but leaves string literals such as 'take-payment:v1' unchanged.
transaction() {
    local name=$1 statement=$2 result errors status=0
    shift 2
    errors=$(mktemp)
    result=$(PGAPPNAME=$name "${PSQL:-psql}" -X -q -A -t -v ON_ERROR_STOP=1 -v VERBOSITY=verbose "${@/#/--set=}" \
        2>"$errors" <<<"BEGIN; $statement; COMMIT;") || status=$?
    case $status in
    0) echo "$result" ;;
    2) echo 'a lost connection' ;;
    *) sed -nE 's/.*ERROR:  ([0-9A-Z]{5}):.*/\1/p; s/^CONSTRAINT NAME:  //p' "$errors" | paste -sd ' ' ;;
    esac
    rm "$errors"
    return "$status"
}

# Runs a transaction and retries it after transient errors. The caller generates the key beforehand and passes it as a
# variable. The command in before_next runs before each retry.
before_next=:
repeating() {
    local attempt result
    for attempt in 1 2 3 4 5 6 7 8; do
        if result=$(transaction "$@"); then
            echo "$result"
            return
        fi
        [[ $result =~ $REPEAT ]] || break
        echo "again after $result"
        $before_next
        sleep "$(awk -v most="0.0$((1 << (attempt < 6 ? attempt : 6)))" -v seed="$RANDOM" 'BEGIN { srand(seed); print rand() * most }')"
    done
    echo "$result"
    return 1
}
uuid() { cat /proc/sys/kernel/random/uuid; }

debit="SELECT 'balance ' || (debit_once(:'account', :'key', :'amount') ->> 'balance')"
pay="SELECT format('payment %s of %s, %s', response ->> 'payment_id', response ->> 'customer', CASE WHEN replayed THEN 'replayed' ELSE 'new' END)
       FROM run_once('7', 'take-payment:v1', :'key', :'request', 'take_payment(jsonb)', wait_timeout => :wait)"

# The first response is lost, and the retry receives the stored response.
repeating unlucky-debit "$debit" account=1 key="$(uuid)" amount=100
repeating shop "$debit" account=2 key="$(uuid)" amount=2

key=$(uuid)
repeating shop "$pay" key="$key" request='{"customer": "Zoë", "cents": 500}' wait=NULL
repeating shop "$pay" key="$key" request='{"cents": 500, "customer": "Zoë"}' wait=NULL

# Errors that a retry cannot fix.
repeating shop "$pay" key="$key" request='{"customer": "Zoë", "cents": 501}' wait=NULL || true
repeating shop "$debit" account=1 key="$(uuid)" amount=5000 || true

# A second session, in a psql process that keeps running. ask sends it commands and prints their output.
coproc OTHER { "${PSQL:-psql}" -X -q -A -t --set=wait=NULL 2>/dev/null; }
ask() {
    local line
    printf '%s\n' "$@" '\echo end' >&"${OTHER[1]}"
    while read -r line <&"${OTHER[0]}" && [ "$line" != end ]; do echo "$line"; done
}

# The second session holds the key, and commits before the retry.
key=$(uuid) request='{"customer": "bob", "cents": 500}'
ask "\\set key $key" "\\set request '$request'" 'BEGIN;' "$pay;" >/dev/null
before_next='ask COMMIT;'
repeating shop "$pay" key="$key" request="$request" wait="'0'"
before_next=:

# Another transaction uses the key after the second session has taken its snapshot.
key=$(uuid) request='{"customer": "eve", "cents": 500}'
ask "\\set key $key" "\\set request '$request'" 'BEGIN ISOLATION LEVEL REPEATABLE READ;' 'TABLE payment;' >/dev/null
transaction shop "$pay" key="$key" request="$request" wait=NULL >/dev/null
ask "$pay;" '\echo again after :LAST_ERROR_SQLSTATE' 'ROLLBACK;' 'BEGIN ISOLATION LEVEL REPEATABLE READ;' "$pay;" 'COMMIT;'

# Checks that psql never retries by itself. The effect counts its invocations.
printf 'failed with'
for state in 22023 40001 40P01 55P03 55000 P0001; do
    printf ' %s' "$(transaction shop "SELECT state FROM run_once('shop-7', 'fail:v1', :'key', jsonb_build_object('sqlstate', :'state'), 'fail(jsonb)')" \
        key="$(uuid)" state=$state)"
done
echo

# A consumer. The queue redelivers unacknowledged messages, so the consumer acknowledges only after the commit.
queue=("id=$(uuid) account=1 amount=50")
while [ ${#queue[@]} -gt 0 ]; do
    read -ra message <<<"${queue[0]}"
    if result=$(transaction unlucky-message "SELECT coalesce('balance ' || consume_once('billing', :'id', :'account', :'amount'), 'applied before')" "${message[@]}"); then
        queue=("${queue[@]:1}")
        echo "acknowledged, $result"
    else
        echo "not acknowledged after $result"
    fi
done
