"""The tests that cargo builds: those inside the extension, and the stress program."""

import os

import pytest
from harness.selection import LONG
from harness.shell import lock

PASSED = r"^test result: ok\. [1-9]"
IN_STRESS = '--quiet --locked --manifest-path tests/stress/Cargo.toml --target-dir "$TARGET/stress"'
STRESS = """"$TARGET/stress/debug/stress" "$@" ${STRESS_CLIENTS:+--clients "$STRESS_CLIENTS"} --seed "$SEED" \
    --host "$PGHOST" --port "$PGPORT" --user "$PGUSER" --dbname "$PGDATABASE" """


@pytest.fixture
def cargo_pgrx(sh):
    sh.export(sh.once("cargo-pgrx", "setup_cargo_pgrx; declare -p PATH"))


@pytest.mark.pgtest
@pytest.mark.every_version
def test_cargo_pgrx(sh, cargo_pgrx, own_installation):
    # --runas starts the server through sudo.
    sh.once("sudo", "if is_root && ! have sudo; then install_packages sudo; fi")
    # cargo pgrx test replaces the installed files, so it gets the copy. The bindings of the original remain valid.
    code = """pgrx_home "$MAJOR" "$PG_CONFIG"; ln -sf "$INSTALLATION" "$PGRX_HOME/pg_config"
              CLUSTER=$(mktemp -d /tmp/idem.XXXXXX) CLUSTER_BIN=$CLIENT_BIN options=()
              on_exit cluster_stop; ln -s "pgrx/$MAJOR" "$CLUSTER/data"
              if is_root; then chown "$SERVER_USER:" "$CLUSTER"; options=(--runas "$SERVER_USER"); fi
              USER=$(id -un) CARGO_TARGET_DIR=$TARGET "$PGRX_CARGO" pgrx test "pg$MAJOR" --no-default-features \
                  "${options[@]}" --pgdata "$CLUSTER/pgrx" """
    with lock("pgrx"):
        sh.run(code, expect=PASSED)


@pytest.mark.stress_tests
def test_stress_program(sh):
    sh.run(f"cargo test {IN_STRESS}", expect=PASSED)


@pytest.fixture
def stress_program(sh, seed):
    sh.once("stress", f"cargo build {IN_STRESS}")


@pytest.mark.stress
def test_stress(sh, stress_program, database):
    size = [f"--{name}={value}" for name in ("calls", "seconds") if (value := os.environ.get(f"STRESS_{name.upper()}"))]
    sh.run(STRESS, *size or ([] if LONG else ["--calls=150", "--sequences=2000"]))


@pytest.mark.stress
def test_faults(sh, stress_program, own_installation, pytestconfig):
    code = f""". tests/stress/installation.sh; start_faulty_server
               {STRESS} | tee -p >(cat >&"$SHOWN")
               ! cluster_alarms || die 'the server log has alarms'"""
    arguments = ["--seconds", os.environ.get("STRESS_SECONDS") or 60, "--faults", os.environ.get("FAULTS") or "all"]
    # With 'make stress', pytest captures nothing, so this shows the progress.
    with open(os.dup(1) if pytestconfig.option.capture == "no" else os.devnull, "w") as shown:
        sh.descriptors = [shown.fileno()]
        sh.run(code, "faults", *arguments, SHOWN=shown.fileno())


@pytest.mark.stress
def test_faulty_server_is_stopped(sh, own_installation):
    """A server that remains would keep the output of 'make stress' open."""
    code = '. tests/stress/installation.sh; start_faulty_server; head -n 1 "$CLUSTER/data/postmaster.pid"'
    pid = int(sh.run(code).splitlines()[-1])
    # The process may still be exiting, but it has removed this file. The path also reaches an unmounted directory.
    assert not os.path.exists(f"/proc/{pid}/cwd/postmaster.pid")
