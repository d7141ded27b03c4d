#!/usr/bin/env bash
# A release that lowers max_lease_days rejects longer leases in new calls, and still honors those that are stored.
. tests/hosted/lib/checks.sh
install_edition sql
STORED_DAYS=20 LIMIT_DAYS=7
ABOVE_LIMIT="$((LIMIT_DAYS + 1)) days"

BEGIN_OLD="SELECT state, attempt FROM begin_attempt('s', 'a:v1', 'old', '1', NULL)"
run -c "SELECT configure_operation('a:v1', '{\"lease\": \"$STORED_DAYS days\", \"repeatable\": true}')"
check "an attempt begins with a lease of $STORED_DAYS days" 'state=acquired attempt=1' "$(named run -c "$BEGIN_OLD")"

# Generates an installer from a copy of the source in which max_lease_days is LIMIT_DAYS.
cp -r Cargo.toml sql src "$WORK"
ln -s "$ROOT/tests" "$WORK"
sed -i "/^\[max_lease_days\]/{n;s/.*/value = $LIMIT_DAYS/}" "$WORK/sql/limits.toml"
INSTALLER=$WORK/lowered.sql
PYTHONPATH=$ROOT/scripts/generate python3 -B -c \
    'import hosted, pathlib, sys; print(hosted.generate(pathlib.Path(sys.argv[1]))[1])' "$WORK" >"$INSTALLER"
check "the update to a limit of $LIMIT_DAYS days succeeds" '' "$(install)"

check "a lease of $ABOVE_LIMIT is rejected as invalid" 22023 \
    "$(sqlstate_of run -c "SELECT begin_attempt('s', 'a:v1', 'new', '1', '$ABOVE_LIMIT')")"
check 'the stored lease is still running' in_progress "$(run -c "SELECT state FROM find_request('s', 'a:v1', 'old')")"
check 'a retry does not take over the attempt' 'state=in_progress attempt=1' "$(named run -c "$BEGIN_OLD")"
check 'verify_idempotency accepts the stored lease' '' "$(problems)"
check "a new attempt gets the contract's lease only up to the limit" t \
    "$(run -c "SELECT lease_until < now() + interval '$ABOVE_LIMIT' FROM begin_attempt('s', 'a:v1', 'new', '1')")"
run -U postgres -c 'CREATE DATABASE restored OWNER tenant TEMPLATE template0'
check "a dump with the $STORED_DAYS-day contract restores" '' "$(dump | run -d restored)"
