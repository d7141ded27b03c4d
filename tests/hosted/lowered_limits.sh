#!/usr/bin/env bash
# A release that lowers max_lease_days rejects longer leases in new calls, and still honors those that are stored.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/lib/checks.sh"

is 'it installs' "$(install)" ''
export PGOPTIONS='-c search_path=idempotency'
begin() { output tenant -c "SELECT state, attempt FROM begin_attempt('s', 'a:v1', '$1', '1', $2)"; }
as tenant -c "SELECT define_operation('a:v1', lease => '20 days', repeatable => true)"
is 'an attempt has a lease of 20 days' "$(begin old NULL)" 'acquired|1'

cp -r "$ROOT"/{Cargo.toml,sql,src} "$WORK"
ln -s "$ROOT/tests" "$WORK"
sed -i '/^\[max_lease_days\]/{n;s/.*/value = 7/}' "$WORK/sql/limits.toml"
FILE=$WORK/lowered.sql
PYTHONPATH=$ROOT/scripts/generate python3 -B -c \
    'import hosted, pathlib, sys; print(hosted.generate(pathlib.Path(sys.argv[1]))[1])' "$WORK" >"$FILE"
is 'it is updated to a limit of 7 days' "$(install)" ''

is 'a longer lease is rejected' "$(begin new "'8 days'")" 22023
is 'the stored lease is still running' "$(output tenant -c "SELECT state FROM find_request('s', 'a:v1', 'old')") $(begin old NULL)" \
    'in_progress in_progress|1'
is 'it is no problem to report' "$(output tenant -c 'SELECT verify_idempotency()')" ''
is "a new attempt gets the contract's lease only up to the limit" \
    "$(output tenant -c "SELECT lease_until < now() + interval '8 days' FROM begin_attempt('s', 'a:v1', 'new', '1')")" t
as postgres -c 'CREATE DATABASE restored OWNER tenant TEMPLATE template0'
is 'a dump with that contract restores' "$(dump | output tenant -d restored)" ''
