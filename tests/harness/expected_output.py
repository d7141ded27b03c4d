"""A pytest plugin that runs the files of pg_regress and the isolation tester, and compares their output."""

import re
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from harness.shell import ROOT, Shell, names

REGRESS = names("regress/sql", "**/*.sql")
ISOLATION = names("isolation/specs", "**/*.spec")
# Server-wide, so that it also applies to the sessions of unprivileged roles.
SPI_ONLY = "idempotency.table_access = 'spi'"
# In earlier versions, expected files are found in the input directory.
FIRST_WITH_EXPECTEDDIR = 16
SHOWN_CHARACTERS = 5000


class Result(NamedTuple):
    has_passed: bool
    expected: Path
    actual: Path


def run_file(sh: Shell, kind: str, name: str) -> Result:
    """Runs one file of tests/regress or tests/isolation, in a database that launch.sh creates."""
    assert "/" in name, f"move {name} and its expected file into the folder of a subject"
    expected, actual = ROOT / f"tests/{kind}/expected/{name}.out", sh.folder / f"results/{name}.out"
    actual.parent.mkdir(parents=True)
    options = [f"--{option}={sh.env[f'PG{option.upper()}']}" for option in ("host", "port", "user")]
    options += ["--launcher=tests/harness/launch.sh", "--use-existing", "--dbname=test", f"--inputdir=tests/{kind}"]
    options += [f"--bindir={sh.env['CLIENT_BIN']}", f"--outputdir={sh.folder}"]
    if int(sh.env["MAJOR"]) >= FIRST_WITH_EXPECTEDDIR:
        options.append(f"--expecteddir=tests/{kind}")
    program = sh.env["PG_REGRESS" if kind == "regress" else "PG_ISOLATION_REGRESS"]
    status, output = sh.attempt('exec "$@"', program, *options, name)
    assert actual.exists(), output
    text = actual.read_text(errors="replace")
    assert "\nNOT ENDED: " not in text, text[-SHOWN_CHARACTERS:]
    if not status and (reason := re.search("^SKIPPED: *(.+)", text, re.MULTILINE)):
        pytest.skip(reason[1])
    return Result(not status, expected, actual)


def fail_with_difference(sh: Shell, result: Result) -> None:
    _, difference = sh.attempt('diff -U3 "$1" "$2"', result.expected, result.actual)
    pytest.fail(f"the output differs from the expected one\n{difference}", pytrace=False)


@pytest.fixture
def compare(sh: Shell, start_server: Callable[..., None], pytestconfig: pytest.Config) -> Callable[..., None]:
    """A function that runs a file on the extension, with lines for postgresql.conf. It implements ACCEPT=1."""

    def run(kind: str, name: str, *settings: str) -> None:
        start_server(*settings, shared=True, template=True)
        result = run_file(sh, kind, name)
        if not result.has_passed and pytestconfig.option.accept:
            result.expected.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(result.actual, result.expected)
        elif not result.has_passed:
            fail_with_difference(sh, result)

    return run


def on_versions(tests: list[str]) -> Iterator[object]:
    """Without LONG=1, the two slowest subjects run only on the newest version.

    The versions between the oldest and the newest have no code of their own, so they run one subject.
    """
    for name in tests:
        if name.startswith("account/"):
            yield pytest.param(name, marks=pytest.mark.every_version)
        else:
            is_slow = name.startswith(("maintenance/", "request/"))
            yield pytest.param(name, marks=[] if is_slow else pytest.mark.oldest_version)
