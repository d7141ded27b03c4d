"""A server with test functions that are written in C."""

import pytest


@pytest.fixture
def server_with_module(sh, start_server):
    """A function that starts a server with the extension, and with these functions of tests/life/NAME.c."""

    def start(name, *signatures):
        start_server()
        sh.run(". tests/life/lib/install_module.sh", name, *signatures)

    return start
