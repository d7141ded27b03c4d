"""The scripts in this folder."""

import pytest
from harness.selection import marked
from harness.shell import names


@pytest.mark.hosted
@pytest.mark.parametrize("name", marked(names("hosted", "*.sh"), oldest_version=["install", "fast_paths", "update"]))
def test_hosted(sh, database, name):
    sh.run('bash "tests/hosted/$1.sh"', name)
