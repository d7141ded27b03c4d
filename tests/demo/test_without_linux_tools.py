"""'make demo' and 'make shell' need no program that macOS lacks. The download and the compiler are stubs."""

import os
import shutil

import pytest

PROGRAMS = """bash cat chmod cksum cmp cp cut dirname env find grep head id ln make mkdir mkfifo mktemp mv rm sed sh
    sleep sort tail test tr uname""".split()
ROOT_PROGRAMS = ["chown", "setpriv"]
STUBS = {
    "cc": "",
    "cargo": 'mkdir -p target/debug; cp "$LIBRARY" target/debug/libidempotency.so',
    "micromamba": 'until [ "$1" = --prefix ]; do shift; done; mkdir -p "$2/bin"; ln -s "$INSTALLATION" "$2/bin"',
}
COMMANDS = """
    export LIBRARY=$(installed_library "$PG_CONFIG")
    tree=$(mktemp -d); chmod 755 "$tree"; on_exit rm -rf "$tree"
    cp -r --parents Makefile Cargo.* idempotency.control scripts sql src tests/{demo,harness} "$tree"
    portable_make() { PATH=$OUT/bin make -s -C "$tree" PG_CONFIG= PG="$MAJOR" "$@"; }
    on_exit portable_make shell END=1
    portable_make demo
    portable_make shell <<<'INSERT INTO idempotency.account VALUES (1, 5)'
    portable_make shell <<<"SELECT idempotency.debit_once(1, 'k', 2)" """


@pytest.mark.harness
@pytest.mark.one_version
def test_without_linux_tools(sh, own_installation, major):
    if str(major) not in sh.run('say "$COMMON_VERSIONS"'):
        pytest.skip("conda-forge does not package this version")
    (folder := sh.folder / "bin").mkdir()
    for name in PROGRAMS + ROOT_PROGRAMS * (os.geteuid() == 0):
        (folder / name).symlink_to(shutil.which(name))
    for name, code in STUBS.items():
        (folder / name).write_text(f"#!/bin/sh\n{code}\n")
        (folder / name).chmod(0o755)
    output = sh.run(COMMANDS)
    assert "not found" not in output and '{"balance": 3}' in output
