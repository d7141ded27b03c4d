"""The scripts in this folder, which test the project's own scripts."""

import pytest
from harness.shell import names


@pytest.mark.harness
@pytest.mark.parametrize("name", names("harness/checks", "*.sh", "helpers"))
def test_script(sh, name):
    sh.run('bash "tests/harness/checks/$1.sh"', name, PG_CONFIG="")
