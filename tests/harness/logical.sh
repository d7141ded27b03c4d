# shellcheck shell=bash
# Restarts the server for logical replication. Requires scenario.sh.
for module in pgoutput libpqwalreceiver; do
    [ -e "$("$PG_CONFIG" --pkglibdir)/$module.so" ] || skip "this server has no $module"
done
sql -d postgres -c "ALTER SYSTEM SET wal_level = 'logical'"
restart_server fast
