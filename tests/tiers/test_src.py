"""The unit tests and #[pg_test] tests of the extension's modules."""

import pytest
from harness.shell import CARGO_PASSED, lock


@pytest.fixture
def cargo_pgrx(sh):
    sh.export(sh.once("cargo-pgrx", "setup_cargo_pgrx; declare -p PATH"))


@pytest.mark.pgtest
@pytest.mark.every_version
def test_cargo_pgrx(sh, cargo_pgrx, own_installation):
    # --runas starts the server through sudo.
    sh.once("sudo", "if is_root && ! have sudo; then install_packages sudo; fi")
    with lock("pgrx"):
        sh.run(". tests/tiers/cargo_pgrx_test.sh", expect=CARGO_PASSED)
