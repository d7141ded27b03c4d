"""The plugins in tests/harness select the right tests, and let no failure pass."""

import subprocess
import sys

import pytest
from harness.shell import ROOT
from pytest import ExitCode

pytestmark = pytest.mark.harness
SAMPLE = """
import pytest
from harness.shell import Shell
SCRIPTS = {
    "account/good": "echo 1 ran",
    "cannot": "echo 'SKIPPED: no such thing'; exit 77",
    "half": "echo 'SKIPPED: the second part'",
    "silent": "exit 77",
    "bad": "echo 'SKIPPED: and then failed'; exit 1",
    "empty": "echo 0 ran",
}
@pytest.mark.life
@pytest.mark.parametrize("name", SCRIPTS)
def test_script(tmp_path, name):
    Shell(tmp_path).run(SCRIPTS[name], expect="1 ran")
@pytest.mark.demo
def test_good(): pass
@pytest.mark.hosted
@pytest.mark.quick
def test_guarantee(): pass
"""


@pytest.mark.parametrize(
    ("options", "counts", "status", "text"),
    [
        ("", "3 passed, 3 failed, 2 skipped", ExitCode.TESTS_FAILED, "To repeat: make test TIER=life ONLY='^silent$'"),
        ("--only ^good$", "2 passed, 0 failed, 0 skipped", ExitCode.OK, ""),
        ("--only ^good$ --tier quick", "1 passed, 0 failed, 0 skipped", ExitCode.OK, "make test TIER=long"),
        ("--only ^g --tier long", "1 passed, 0 failed, 0 skipped", ExitCode.OK, ""),
        ("--tier hosted", "1 passed, 0 failed, 0 skipped", ExitCode.OK, ""),
        ("--only ^account/|cannot", "1 passed, 0 failed, 1 skipped", ExitCode.OK, "no such thing"),
        ("--only half", "0 passed, 0 failed, 1 skipped", ExitCode.TESTS_FAILED, "the second part"),
        ("--only nothing", "0 passed, 0 failed, 0 skipped", ExitCode.NO_TESTS_COLLECTED, ""),
        ("--tier quick", "2 passed, 2 failed, 0 skipped", ExitCode.TESTS_FAILED, "the tier regress ran nothing"),
        ("--only (", "", ExitCode.USAGE_ERROR, "not a valid regular expression"),
        ("--tier typo", "", ExitCode.USAGE_ERROR, "unknown tier 'typo'"),
    ],
)
def test_results(tmp_path, monkeypatch, options, counts, status, text):
    monkeypatch.delenv("PYTEST_ADDOPTS", raising=False)
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    plugins = ["--disable-plugin-autoload", "-p", "harness.selection", "-p", "harness.report", "-rs"]
    command = [sys.executable, "-m", "pytest", *plugins, "-o", f"pythonpath={ROOT}/tests", *options.split()]
    result = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)
    assert result.returncode == status, result.stdout
    assert result.stdout.strip().endswith(counts) and text in result.stdout + result.stderr


def test_system_packages_are_hidden(sh):
    code = "import importlib.metadata as m, pip; print(*{each.name for each in m.distributions()})"
    assert sh.run('setup_python; python3 -c "$1"', code) == ""


def test_wait_for(sh):
    """It continues after a failed command, and ends the script at its limit."""
    status, output = sh.attempt(". tests/harness/samples/wait_for.sh")
    assert status == 1 and "continued" not in output
    assert output.startswith("3\nFAILED: timed out waiting for: third\n  expected: never\n  actual:   ready\n")


@pytest.mark.parametrize(
    ("code", "passes"),
    [
        ('check label "" "$(broken)"', False),
        ('check label "" "$(broken 2>/dev/null | sort)$(true)"', False),
        ('check_match label row "$(broken; echo row)"', False),
        ('if check label "" "$(broken)"; then :; fi', False),
        ("diff /dev/null <(broken)", False),
        ("broken & wait", False),
        ("as_server_user false & wait", False),
        ('check label "" "$(sqlstate_of broken)"', False),
        ("check label 1 2 & wait", False),
        ('check label row "$(fails echo row)"', False),
        ('check label "" "$(matching row no_such_file)"', False),
        ('check label "" "$(matching row /dev/null)"', True),
        ('check label "" "$(fails broken)"', True),
        ("broken || true & wait", True),
    ],
)
def test_only_an_unexpected_error_ends_a_script(sh, code, passes):
    """The clean-up runs in either case, even if one of its steps fails."""
    start = ". tests/harness/scenario.sh; broken() { false; }; on_exit echo cleaned; on_exit broken"
    status, output = sh.attempt(f"{start}\n{code}\necho continued")
    assert (status == 0, "continued" in output) == (passes, passes)
    assert "cleaned" in output


@pytest.mark.one_version
def test_lost_session_ends_a_script(sh, database):
    status, output = sh.attempt(". tests/harness/samples/lost_session.sh")
    assert status != 0 and output.startswith("42\n") and "continued" not in output
