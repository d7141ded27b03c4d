#!/usr/bin/env bash
# restart.sh SHUTDOWN_MODE: restart_server for the stress program.
. tests/harness/scenario.sh
restart_server "$@"
