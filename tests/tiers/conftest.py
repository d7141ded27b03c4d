"""The installation on which the extension's tests run against the SQL edition."""

import pytest
from harness.shell import Shell


@pytest.fixture
def sql_edition_config(sh: Shell, installation: None, major: int) -> str:
    """Returns the pg_config of a copy of the server, in which CREATE EXTENSION installs the SQL edition."""
    sh.export(sh.once(f"hosted-{major}", ". tests/hosted/lib/installation.sh; declare -p INSTALLATION"))
    return sh.env["INSTALLATION"]
