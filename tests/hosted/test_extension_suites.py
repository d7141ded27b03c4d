"""The extension's regression files, isolation files and scenarios, on the SQL edition."""

import re
import shutil

import pytest
from harness.expected_output import ISOLATION, REGRESS, fail_with_difference, run_file
from harness.shell import ROOT

pytestmark = pytest.mark.hosted
DIFFERS = [line.split() for line in (ROOT / "tests/hosted/differs.txt").read_text().splitlines()]
# The scripts about durability and retention. The SQL edition lacks the subjects of replay_durability and
# late_commits_after_a_wraparound, and large_table_maintenance installs both editions itself.
LIFE = """attempts_commit_synchronously crash_under_load hot_standby purge_on_a_subscriber
    purge_with_commit_timestamps winner_session_dies""".split()


@pytest.fixture
def sql_edition_config(sh, installation, major):
    """Returns the pg_config of a copy of the server, in which CREATE EXTENSION installs the SQL edition."""
    sh.export(sh.once(f"hosted-{major}", ". tests/hosted/lib/installation.sh; declare -p INSTALLATION"))
    return sh.env["INSTALLATION"]


@pytest.mark.parametrize("name", [f"life/{name}" for name in LIFE])
def test_life_on_sql_edition(sh, start_server, sql_edition_config, name):
    start_server(pg_config=sql_edition_config, tolerated="terminated by signal 9")
    sh.run('bash "tests/$1.sh"', name, EDITION="sql")


def differs(action, name):
    return any(words[:1] == [action] and re.fullmatch(words[1], name) for words in DIFFERS)


def applicable_files():
    """The files that tests/guarantees.md names are part of a plain 'make test'."""
    guarantees = (ROOT / "tests/guarantees.md").read_text()
    for kind, folder, tests in ("regress", "sql", REGRESS), ("isolation", "specs", ISOLATION):
        for name in tests:
            if not differs("skip", f"{kind}/{name}"):
                is_guarantee = f"`{kind}/{folder}/{name}." in guarantees
                yield pytest.param(f"{kind}/{name}", marks=[pytest.mark.quick] * is_guarantee)


@pytest.mark.parametrize("name", list(applicable_files()))
def test_sql_edition(sh, start_server, pytestconfig, sql_edition_config, name):
    start_server(pg_config=sql_edition_config, shared=True, template=True)
    result = run_file(sh, *name.split("/", 1))
    if result.has_passed:
        return
    if not differs("diff", name):
        fail_with_difference(sh, result)
    difference, recorded = sh.folder / "difference", ROOT / "tests/hosted/differs" / name
    sh.run('bash tests/hosted/lib/changed_rows.sh "$1" "$2" >"$3"', result.expected, result.actual, difference)
    # This edition's output must never become the extension's expected output.
    if pytestconfig.option.accept:
        recorded.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(difference, recorded)
    sh.run('diff "$1" "$2"', recorded, difference)
