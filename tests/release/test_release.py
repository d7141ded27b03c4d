"""The files that the release workflow publishes."""

import pytest


@pytest.mark.release
def test_release(sh):
    sh.run("bash tests/release/packages.sh")
