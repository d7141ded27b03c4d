# shellcheck shell=bash
# install_module.sh NAME SIGNATURE...: compiles tests/life/NAME.c, and creates the extension and one function of that
# module for each SIGNATURE. Sourced through sh.run.
module=$HARNESS_CLUSTER/$1.so
cc -shared -fPIC -Wall -Werror -I "$("$PG_CONFIG" --includedir-server)" \
    -isystem "$("$PG_CONFIG" --includedir)" -isystem scripts/include "tests/life/$1.c" -o "$module"
chmod a+rx "$module"
sql -c 'CREATE EXTENSION idempotency'
for signature in "${@:2}"; do
    sql -c "CREATE FUNCTION $signature LANGUAGE c AS '$module'"
done
