# shellcheck shell=bash
# Creates a database for each implementation, and runs compare.py with this script's arguments.
cd tests/differential || exit
sql -c 'CREATE DATABASE direct TEMPLATE extension' -c 'CREATE DATABASE sql_path TEMPLATE extension' \
    -c 'CREATE DATABASE sql_edition' -c 'CREATE DATABASE plain' \
    -c 'ALTER DATABASE sql_path SET idempotency.table_access = spi'
sql -d sql_edition -f "$ROOT/sql/hosted/idempotency.sql"
sql -d plain -f plain.sql
for name in direct sql_path sql_edition; do sql -d $name -f contracts.sql; done
PYTHONPATH=$TOOLS/psycopg PYTHONPYCACHEPREFIX=$TARGET/pycache python3 compare.py "$@"
