#!/usr/bin/env bash
# Runs pg_upgrade to a server that has only the current extension's files. The cluster has a database on the release, an
# updated one, and one created with the current version.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
make_roles
make_owner
install_earlier
make_data owned bank
make_data earlier
install_today
make_data current
copy earlier updated
sql -d updated -c 'ALTER EXTENSION idempotency UPDATE'
cluster_ctl stop -m fast -w

later=$("${LATER:?}" --bindir)
# Some minor versions dump each column with a pg_attver option, which earlier minor versions reject. In that case,
# upgrade to the same server version.
if grep -q pg_attver "$CLUSTER_BIN/postgres" && ! grep -q pg_attver "$later/postgres"; then
    [ -z "${UPGRADE_TO:-}" ] || fail "$later/postgres cannot restore this server's dumps"
    later=$CLUSTER_BIN
fi
mkdir "$CLUSTER/upgrade"
if is_root; then chown "$SERVER_USER:" "$CLUSTER" "$CLUSTER/upgrade"; fi
mv "$CLUSTER/data" "$CLUSTER/earlier"
# Since PostgreSQL 18, initdb enables checksums by default. pg_upgrade needs the same setting in both clusters.
checksums=()
if [[ $("$later/initdb" --help) = *--no-data-checksums* &&
    $("$CLUSTER_BIN/initdb" --help) != *--no-data-checksums* ]]; then checksums=(--no-data-checksums); fi
as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$later/initdb" --pgdata "$CLUSTER/data" --username postgres \
    --auth trust --encoding UTF8 --locale C --no-sync "${checksums[@]}" >"$WORK/initdb" 2>&1 || { cat "$WORK/initdb"; exit 1; }
(cd "$CLUSTER/upgrade" && as_server_user env -i PATH=/usr/bin:/bin LC_ALL=C "$later/pg_upgrade" -U postgres --no-sync \
    -b "$CLUSTER_BIN" -B "$later" -d "$CLUSTER/earlier" -D "$CLUSTER/data" -s "$CLUSTER/socket") >"$WORK/pg_upgrade" 2>&1 || {
    tail -n 30 "$WORK/pg_upgrade"
    find "$CLUSTER/data/pg_upgrade_output.d" -name '*.txt' -exec tail -n 20 {} + 2>/dev/null || true
    fail 'pg_upgrade'
}
step "pg_upgrade to $("$later/postgres" --version)"
grep -E '^(unix_socket|listen|timezone|max_prepared)' "$CLUSTER/earlier/postgresql.conf" >>"$CLUSTER/data/postgresql.conf"
CLUSTER_BIN=$later cluster_ctl start -w -t 60 --log "$CLUSTER/server.log"

check 'what was not updated stays so' "$EARLIER" "$(version earlier)"
check_match "  and the database's owner can no longer update it" 'must be owner of extension' \
    "$(PGUSER=bank sql -d owned -c 'ALTER EXTENSION idempotency UPDATE' 2>&1)"
copy earlier later
replays earlier
sql -d later -c 'ALTER EXTENSION idempotency UPDATE' -c 'SELECT idempotency_sync_grants()' >/dev/null
replays later
sql -d updated -c 'SELECT idempotency_sync_grants()' >/dev/null
replays updated
replays current
CLUSTER_BIN=$later finish later updated
