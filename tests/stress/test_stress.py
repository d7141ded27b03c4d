"""The stress program: its unit tests, and its runs with and without server faults."""

import os

import pytest
from harness.selection import LONG
from harness.shell import CARGO_PASSED

IN_STRESS = '--quiet --locked --manifest-path tests/stress/Cargo.toml --target-dir "$TARGET/stress"'
# Without LONG=1. The number of sequences is the least for which the program checks their variety.
USUAL_SIZE = "--calls=150", "--sequences=2000"
USUAL_FAULT_SECONDS = 60


@pytest.mark.stress_tests
def test_stress_program(sh):
    sh.run(f"cargo test {IN_STRESS}", expect=CARGO_PASSED)


@pytest.fixture
def stress_program(sh, seed):
    sh.once("stress", f"cargo build {IN_STRESS}")


@pytest.mark.stress
def test_stress(sh, stress_program, database):
    size = [f"--{name}={value}" for name in ("calls", "seconds") if (value := os.environ.get(f"STRESS_{name.upper()}"))]
    sh.run('. tests/stress/program.sh; stress "$@"', *size or (() if LONG else USUAL_SIZE))


@pytest.mark.stress
def test_faults(sh, stress_program, own_installation, pytestconfig):
    seconds, faults = os.environ.get("STRESS_SECONDS") or USUAL_FAULT_SECONDS, os.environ.get("FAULTS") or "all"
    # With 'make stress', pytest captures nothing, so this shows the progress.
    with open(os.dup(1) if pytestconfig.option.capture == "no" else os.devnull, "w") as shown:
        sh.descriptors = [shown.fileno()]
        sh.run('. tests/stress/program.sh; stress_with_faults "$@"', seconds, faults, shown.fileno())


@pytest.mark.stress
def test_faulty_server_is_stopped(sh, own_installation):
    """A server that remains would keep the output of 'make stress' open."""
    code = '. tests/stress/installation.sh; start_faulty_server; head -n 1 "$CLUSTER/data/postmaster.pid"'
    pid = int(sh.run(code).splitlines()[-1])
    # The process may still be exiting, but it has removed this file. The path also reaches an unmounted directory.
    assert not os.path.exists(f"/proc/{pid}/cwd/postmaster.pid")
