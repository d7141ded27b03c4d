#!/usr/bin/env bash
# Runs pg_upgrade to a server that has only the current extension's files. The cluster has a database on the release, an
# updated one, and one created with the current version.
. tests/upgrade/helpers.sh
create_roles
create_owner
install_earlier
database_with_records owned bank
database_with_records earlier
install_current
database_with_records current
copy_database earlier updated_before
sql -c "$UPDATE"
cluster_ctl stop -m fast -w

old_bin=$CLUSTER_BIN
new_bin=$("${LATER:?}" --bindir)
# Some minor versions dump each column with a pg_attver option, which earlier minor versions reject. In that case,
# upgrade to the same server version.
if grep -q pg_attver "$old_bin/postgres" && ! grep -q pg_attver "$new_bin/postgres"; then
    [ -z "${UPGRADE_TO:-}" ] || die "$new_bin/postgres cannot restore this server's dumps"
    new_bin=$old_bin
fi
# Since PostgreSQL 18, initdb enables checksums by default. pg_upgrade needs the same setting in both clusters.
new_major=$(pg_config_major "$new_bin/postgres")
checksums=()
if ((MAJOR < 18 && new_major >= 18)); then checksums=(--no-data-checksums); fi

# pg_upgrade needs a writable working directory. It leaves its reports behind only if it fails.
in_cluster() { as_server_user env -i --chdir "$CLUSTER" PATH=/usr/bin:/bin LC_ALL=C "$@"; }
print_reports() { find "$CLUSTER/data" -name '*.txt' -exec tail -n 20 {} +; }
on_exit print_reports
mv "$CLUSTER/data" "$CLUSTER/old"
in_cluster "$new_bin/initdb" -D data -U postgres --auth trust --encoding UTF8 --locale C --no-sync "${checksums[@]}"
in_cluster "$new_bin/pg_upgrade" -U postgres --no-sync -b "$old_bin" -B "$new_bin" \
    -d "$CLUSTER/old" -D "$CLUSTER/data" -s "$CLUSTER/socket"
grep -E '^(unix_socket|listen|timezone|max_prepared)' "$CLUSTER/old/postgresql.conf" >>"$CLUSTER/data/postgresql.conf"
CLUSTER_BIN=$new_bin
cluster_ctl start -w -t 60 --log "$CLUSTER/server.log"
check_match "the upgraded cluster runs PostgreSQL $new_major" "^$new_major" "$(sql -c 'SHOW server_version')"

check "pg_upgrade keeps the extension's version" "$EARLIER" "$(version_in earlier)"
check_match "after pg_upgrade, the database's owner cannot update the extension" 'must be owner of extension' \
    "$(fails sql -d owned -U bank -c "$UPDATE")"

copy_database earlier updated_after
sql -c "$UPDATE"
sync_grants -d updated_after
sync_grants -d updated_before
if is_served; then check_replays earlier; fi
for database in updated_after updated_before current; do check_replays $database; done
check_restore_and_drop_roles updated_after updated_before
