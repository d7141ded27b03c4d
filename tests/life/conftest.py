"""A server with test functions that are written in C."""

import pytest

INSTALL = """module=$HARNESS_CLUSTER/$1.so
             cc -shared -fPIC -Wall -Werror -I "$("$PG_CONFIG" --includedir-server)" \
                 -isystem "$("$PG_CONFIG" --includedir)" -isystem scripts/include "tests/life/$1.c" -o "$module"
             chmod a+rx "$module"
             sql -c 'CREATE EXTENSION idempotency'
             for signature in "${@:2}"; do
                 sql -c "CREATE FUNCTION $signature LANGUAGE c AS '$module'"
             done"""


@pytest.fixture
def server_with_module(sh, start_server):
    """A function that starts a server with the extension, and with these functions of tests/life/NAME.c."""

    def start(name, *signatures):
        start_server()
        sh.run(INSTALL, name, *signatures)

    return start
