# shellcheck shell=bash
# Restarts the server with a home directory for its .pgpass, and waits for the pg_cron job, which runs at each start.
# Takes no arguments. Sourced through sh.run.
. tests/harness/assertions.sh
sql -c 'TRUNCATE cron.job_run_details'
as_server_user env -i HOME="$CLUSTER" "$CLUSTER_BIN/pg_ctl" restart -D "$CLUSTER/data" -l "$CLUSTER/server.log"
wait_for 1 sql -c "SELECT count(*) FROM cron.job_run_details WHERE status IN ('succeeded', 'failed')"
