"""Runs a test's commands in bash, with the functions of scripts/lib, and turns their exit status into its result."""

import fcntl
import json
import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
TARGET = ROOT / "target"
ONCE = TARGET / "results/once"
"""The results of this run's builds."""
SKIP_STATUS = 77
# For `expect`: a suite in a separate process has run at least one test.
PYTEST_PASSED, CARGO_PASSED = r"\d passed", r"^test result: ok\. [1-9]"
_PRIVATE = re.compile("PYTEST_.*|PYTHONPATH|HARNESS_CLUSTER|ONLY|TIER|PG|MAKEFLAGS|MAKEOVERRIDES|MFLAGS")


def bash(code: str, *arguments: object) -> list[str]:
    return ["bash", "-c", f". tests/harness/library.sh\n{code}", "bash", *map(str, arguments)]


def names(folder: str, pattern: str, *excluded: str) -> list[str]:
    """Returns the paths in a folder of tests/ that match the glob pattern, without their suffixes."""
    base = ROOT / "tests" / folder
    return sorted({str(path.relative_to(base).with_suffix("")) for path in base.glob(pattern)} - set(excluded))


@contextmanager
def lock(name: str) -> Iterator[None]:
    """Excludes other workers. It is the same lock as that of `locked NAME` in a script."""
    TARGET.mkdir(exist_ok=True)
    with open(TARGET / f".{name}.lock", "w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        yield


class Shell:
    """The environment of one test, to which its fixtures add variables. `folder` receives its output."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.descriptors: list[int] = []
        self.env = {name: value for name, value in os.environ.items() if not _PRIVATE.fullmatch(name)}
        self.env |= {"OUT": str(folder), "PYTEST_ADDOPTS": os.environ.get("SUITE_OPTIONS", "")}

    def attempt(self, code: str, *arguments: object, **env: object) -> tuple[int, str]:
        """Returns the exit status and the output. `arguments` become $1 and so on. No process outlives the call."""
        self.folder.mkdir(parents=True, exist_ok=True)
        # A file, because a server that inherits a pipe would keep it open.
        with open(self.folder / "output", "ab+") as output:
            start = output.tell()
            process = subprocess.Popen(
                bash(code, *arguments),
                cwd=ROOT,
                env=self.env | {name: str(value) for name, value in env.items()},
                stdin=subprocess.DEVNULL,
                stdout=output,
                stderr=output,
                pass_fds=self.descriptors,
                start_new_session=True,
            )
            try:
                process.wait()
            finally:
                # SIGTERM first, so that a script that has timed out stops its own servers.
                for number in signal.SIGTERM, signal.SIGKILL:
                    with suppress(ProcessLookupError, subprocess.TimeoutExpired):
                        os.killpg(process.pid, number)
                        process.wait(60)
            output.seek(start)
            return process.returncode, output.read().decode(errors="replace")

    def run(self, code: str, *arguments: object, expect: str = "", **env: object) -> str:
        """Returns the output, which must match `expect`. Otherwise, fails or skips the test."""
        return _judge(*self.attempt(code, *arguments, **env), expect)

    def once(self, name: str, code: str, *arguments: object) -> str:
        """Like `run`, but only the first test of a run executes the code. The others wait, and share its result."""
        with lock(f"once-{name}"):
            if not (ONCE / name).exists():
                (ONCE / name).write_text(json.dumps(self.attempt(code, *arguments)))
        return _judge(*json.loads((ONCE / name).read_text()))

    def export(self, output: str) -> None:
        """Adds the variables that `declare -p` has printed."""
        self.env |= dict(re.findall(r'^declare -\S+ (\w+)="(.*)"$', output, re.MULTILINE))


def _judge(status: int, output: str, expect: str = "") -> str:
    __tracebackhide__ = True
    # A script that has skipped only one of its parts has not passed either.
    if status in (0, SKIP_STATUS) and (reasons := re.findall(r"^SKIPPED: *(.+)", output, re.MULTILINE)):
        pytest.skip(reasons[-1])
    if status or not re.search(expect, output, re.MULTILINE):
        lines = output.splitlines()
        if len(lines) > 1000:
            lines[300:-700] = ["[lines omitted; the whole output is in target/results]"]
        problem = f"exit status {status}" if status else f"no test ran: the output does not match {expect!r}"
        pytest.fail("\n".join([problem, *lines]), pytrace=False)
    return output.strip()
