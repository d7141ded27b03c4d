#!/usr/bin/env bash
# The demonstration: prints each statement and its result, and exits with an error at the first unexpected result.
# scripts/demo.sh runs it, and so does the tier demo. Needs PSQL, a server with the extension's files (PGHOST and
# so on), and an empty database (PGDATABASE).
set -euo pipefail

PSQL_SHOW=("$PSQL" -X -q -v VERBOSITY=verbose -P null=NULL -P pager=off)
WORK=$(mktemp -d)
trap 'rm -rf "$WORK"' EXIT

tell() { echo && printf -- '-- %s\n' "$@"; }

# show STATEMENT: prints the statement and its result, without the LOCATION line of an error. Sets RESULT to the result.
show() {
    printf 'demo=# %s\n' "$1"
    RESULT=$("${PSQL_SHOW[@]}" -c "$1" 2>&1 | grep -v '^LOCATION: ' || true)
    if [ -n "$RESULT" ]; then printf '%s\n' "$RESULT"; fi
}

# Extracts the rows from psql's output, without the header, the row count and the padding.
rows() { sed -e '1,/^-[-+]*$/d' -e '/^([0-9]* rows*)$/d' | sed -e 's/^ *//' -e 's/ *| */|/g' -e 's/ *$//'; }

# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../harness/assertions.sh"
# The transcript shows the results, so a successful check prints nothing.
expect() { [ "$2" = "$3" ] || assertion_failed "$@"; }
returns() { # STATEMENT ROWS
    show "$1"
    expect "$1" "$2" "$(rows <<<"$RESULT")"
}
rejected() { # STATEMENT SQLSTATE MESSAGE
    show "$1"
    expect "$1" "ERROR:  $2: $3" "$(head -n 1 <<<"$RESULT")"
}
does() { # STATEMENT, which must print nothing
    show "$1"
    expect "$1" "" "$RESULT"
}

tell "Create the extension and two accounts."
does "CREATE EXTENSION idempotency;"
does "INSERT INTO account (account_id, balance) VALUES (1, 1000), (2, 50);"

tell "Debit 100 from account 1. The client has chosen the key 'checkout-42' for this request."
returns "SELECT debit_once(1, 'checkout-42', 100);" '{"balance": 900}'
tell "Suppose that the response was lost, and the client retries with the same key." \
    "The retry is a replay: it returns the stored response."
returns "SELECT debit_once(1, 'checkout-42', 100);" '{"balance": 900}'
tell "The account was debited only once."
returns "SELECT balance FROM account WHERE account_id = 1;" '900'
tell "debit_request is like debit_once, but also reports whether the call was a replay."
returns "SELECT state, replayed, response FROM debit_request(1, 'checkout-42', 100);" \
    'completed|t|{"balance": 900}'

tell "The same key with another amount is a different request, so it is rejected."
rejected "SELECT debit_once(1, 'checkout-42', 101);" 22023 \
    'idempotency key reused with different request'

tell "Account 2 has only 50, so this debit fails. The error rolls back the key too."
rejected "SELECT debit_once(2, 'checkout-43', 80);" P0001 'insufficient balance'
returns "SELECT count(*) FROM request_result WHERE request_key = 'checkout-43';" '0'
tell "After a deposit, a retry with the same key succeeds."
does "UPDATE account SET balance = balance + 100 WHERE account_id = 2;"
returns "SELECT debit_once(2, 'checkout-43', 80);" '{"balance": 70}'

# ---- two concurrent sessions --------------------------------------------------------------------

CALL="SELECT debit_once(2, 'checkout-44', 30);"

tell "A retry can arrive while the first call is still running." \
    "Session A debits 30, and leaves its transaction open."
# Named pipes, because the bash 3.2 of macOS has no coproc.
mkfifo "$WORK/to_a" "$WORK/from_a"
PGAPPNAME=A "${PSQL_SHOW[@]}" <"$WORK/to_a" >"$WORK/from_a" 2>&1 &
exec 3>"$WORK/to_a" 4<"$WORK/from_a"
in_a() { # STATEMENT: runs it in session A, and sets RESULT.
    local line
    printf 'A: demo=# %s\n' "$1"
    printf '%s\n\\echo @@\n' "$1" >&3
    RESULT=""
    while IFS= read -r -t 30 line <&4; do
        [ "$line" = @@ ] && return
        if [ -n "$line" ]; then printf 'A: %s\n' "$line"; fi
        RESULT+=$line$'\n'
    done
    expect "session A runs: $1" "a result" "none in 30 seconds"
}
in_a "BEGIN;"
in_a "$CALL"
expect "A: $CALL" '{"balance": 40}' "$(rows <<<"$RESULT")"

tell "Session B sends the same request. It waits, because A's transaction holds the key."
printf 'B: demo=# %s\n' "$CALL"
PGAPPNAME=B "${PSQL_SHOW[@]}" -c "$CALL" >"$WORK/b" 2>&1 &
B=$!
WAITING="SELECT count(*) FROM pg_stat_activity WHERE application_name = 'B' AND wait_event_type = 'Lock'"
wait_for 1 "$PSQL" -X -A -t -c "$WAITING"

tell "A commits the debit together with its key. B then returns the response that A stored."
in_a "COMMIT;"
wait "$B"
sed 's/^/B: /' "$WORK/b" | grep -v '^B: $'
expect "B: $CALL" '{"balance": 40}' "$(rows <"$WORK/b")"
printf '\\q\n' >&3
tell "Two sessions sent the request, but the account was debited only once."
returns "SELECT balance FROM account WHERE account_id = 2;" '40'

# ---- messages -----------------------------------------------------------------------------------

MESSAGE="SELECT consume_once('billing', '0f9d1a52-6c1e-4b7a-9e0d-3a5b8c7d6e4f', 1, 50);"

tell "A message broker can deliver a message twice. consume_once credits the account for" \
    "the first delivery. For a redelivery, it changes nothing and returns NULL."
returns "$MESSAGE" '950'
returns "$MESSAGE" 'NULL'
returns "SELECT account_id, balance FROM account ORDER BY account_id;" $'1|950\n2|40'

# ---- batches ------------------------------------------------------------------------------------

BATCH="SELECT request_key, verdict, replayed, response
         FROM debit_batch('{1,2,2}', '{usage-1,usage-2,usage-3}', '{50,100,15}');"

tell "A consumer charges many events with one call. Account 2 cannot pay the second, which does not stop the third."
returns "$BATCH" $'usage-1|completed|f|{"balance": 900}\nusage-2|refused|f|NULL\nusage-3|completed|f|{"balance": 25}'
tell "A redelivery gets each event's first result, so the declined event is not charged after a deposit."
does "UPDATE account SET balance = balance + 500 WHERE account_id = 2;"
returns "$BATCH" $'usage-1|completed|t|{"balance": 900}\nusage-2|refused|t|NULL\nusage-3|completed|t|{"balance": 25}'

cat <<'TEXT'

Next, run 'make shell' to open psql on a temporary server that has the extension.
There, follow "How it works" in README.md to protect your own tables in the same way.
To protect an HTTP route instead, follow docs/quick-start.md.
TEXT
