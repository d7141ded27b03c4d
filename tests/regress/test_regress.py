"""The files of pg_regress, on both access paths."""

import re

import pytest
from harness.expected_output import REGRESS, SPI_ONLY, on_versions


def on_spi(tests):
    """Only LONG=1 repeats the folders that have the least to do with table access."""
    for name in tests:
        is_repeat = bool(re.match("maintenance/(contracts|grants|installation|monitoring|retention)/", name))
        yield pytest.param(name, marks=[pytest.mark.exhaustive] * is_repeat)


@pytest.mark.regress
@pytest.mark.parametrize("name", list(on_versions(REGRESS)))
def test_regress(compare, name):
    compare("regress", name)


@pytest.mark.regress_spi
@pytest.mark.parametrize("name", list(on_spi(REGRESS)))
def test_regress_spi(compare, name):
    compare("regress", name, SPI_ONLY)
