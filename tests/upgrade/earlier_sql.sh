#!/usr/bin/env bash
# Tests the state between a package update and ALTER EXTENSION UPDATE. With the current library, the release's SQL must
# return the same results, or, before 0.9.0, ask for the update and return them afterward. Also checks that the current
# SQL keeps the release's functions, arguments and column order.
. tests/upgrade/helpers.sh
# The files of a release must never change.
(cd "$RELEASE" && sha256sum --check --quiet SHA256SUMS)

create_roles
install_earlier
database_with_records earlier
sql -f tests/upgrade/contract.sql >"$WORK/earlier_interface"
install_current
if ! is_served; then
    for statement in "SELECT debit_once(1, 'checkout-42', 100)" "SELECT accept_message('mailer', 'new')" \
        'CALL purge_idempotency()' 'TABLE idempotency_metrics' 'SELECT idempotency_sync_grants()'; do
        check_match "'$statement' asks for the update" "ERROR: +55000: .* has version $EARLIER, .*HINT: .*$UPDATE" \
            "$(fails sql -v VERBOSITY=verbose -c "$statement")"
    done

    open_session -v ON_ERROR_STOP=0
    debit() { in_session "SELECT debit_once(1, 'checkout-42', 100)"; }
    check_match 'an open session is asked for the update too' "has version $EARLIER" "$(debit)"
    update_and_sync earlier
    check 'the open session needs no new connection after the update' '{"balance": 900}' "$(debit)"
    close_session
fi
check_replays earlier

database_with_records current
sql -f tests/upgrade/contract.sql >"$WORK/current_interface"
check "no part of the release's interface is missing" '' "$(LC_ALL=C comm -23 "$WORK"/{earlier,current}_interface)"
check_restore_and_drop_roles current
