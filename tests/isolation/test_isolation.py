"""The files of the isolation tester, on both access paths."""

import pytest
from harness.expected_output import ISOLATION, SPI_ONLY, on_versions


@pytest.mark.isolation
@pytest.mark.parametrize("name", list(on_versions(ISOLATION)))
def test_isolation(compare, name):
    compare("isolation", name)


@pytest.mark.isolation_spi
@pytest.mark.parametrize("name", ISOLATION)
def test_isolation_spi(compare, name):
    compare("isolation", name, SPI_ONLY)
