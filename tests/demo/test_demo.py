"""The demonstration prints the expected results."""

import pytest


@pytest.mark.demo
@pytest.mark.every_version
def test_demo(sh, database):
    sh.run("tests/demo/transcript.sh")
