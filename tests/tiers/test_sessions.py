"""The files of pg_regress and the isolation tester, on both access paths and on the SQL edition."""

import re
import shutil

import pytest
from harness.shell import ROOT, names

REGRESS = names("regress/sql", "**/*.sql")
ISOLATION = names("isolation/specs", "**/*.spec")
# Server-wide, so that it also applies to the sessions of unprivileged roles.
SPI_ONLY = "idempotency.table_access = 'spi'"
DIFFERS = [line.split() for line in (ROOT / "tests/hosted/differs.txt").read_text().splitlines()]


def differs(action, name):
    return any(words[:1] == [action] and re.fullmatch(words[1], name) for words in DIFFERS)


def run_file(sh, kind, name):
    """Runs one file in a database that launch.sh creates. Returns whether it passed, and the paths of both outputs."""
    assert "/" in name, f"move {name} and its expected file into the folder of a subject"
    expected, actual = ROOT / f"tests/{kind}/expected/{name}.out", sh.folder / f"results/{name}.out"
    actual.parent.mkdir(parents=True)
    # Before PostgreSQL 16, there is no --expecteddir, and expected files are found in the input directory.
    options = [f"--expecteddir=tests/{kind}"] * (int(sh.env["MAJOR"]) >= 16)
    status, output = sh.attempt(
        """exec "$1" --launcher=tests/harness/launch.sh --use-existing --dbname=test --bindir="$CLIENT_BIN" \
               --host="$PGHOST" --port="$PGPORT" --user="$PGUSER" --outputdir="$OUT" "${@:2}" """,
        sh.env["PG_REGRESS" if kind == "regress" else "PG_ISOLATION_REGRESS"],
        *[f"--inputdir=tests/{kind}", *options, name],
    )
    assert actual.exists(), output
    text = actual.read_text(errors="replace")
    assert "\nNOT ENDED: " not in text, text[-5000:]
    if not status and (reason := re.search("^SKIPPED: *(.+)", text, re.MULTILINE)):
        pytest.skip(reason[1])
    return not status, expected, actual


@pytest.fixture
def compare(sh, start_server, pytestconfig):
    def run(kind, name, *settings):
        start_server(*settings, shared=True, template=True)
        has_passed, expected, actual = run_file(sh, kind, name)
        if not has_passed and pytestconfig.option.accept:
            expected.parent.mkdir(parents=True, exist_ok=True)
            shutil.copyfile(actual, expected)
        elif not has_passed:
            sh.run('diff -U3 "$1" "$2"; exit 1', expected, actual)

    return run


def on_versions(tests):
    """Without LONG=1, the two slowest subjects run only on the newest version.

    The versions between the oldest and the newest have no code of their own, so they run one subject.
    """
    for name in tests:
        if name.startswith("account/"):
            yield pytest.param(name, marks=pytest.mark.every_version)
        else:
            is_slow = name.startswith(("maintenance/", "request/"))
            yield pytest.param(name, marks=[] if is_slow else pytest.mark.oldest_version)


def on_spi(tests):
    """Only LONG=1 repeats the folders that have the least to do with table access."""
    for name in tests:
        is_repeat = bool(re.match("maintenance/(contracts|installation|monitoring|retention)/", name))
        yield pytest.param(name, marks=[pytest.mark.exhaustive] * is_repeat)


@pytest.mark.regress
@pytest.mark.parametrize("name", list(on_versions(REGRESS)))
def test_regress(compare, name):
    compare("regress", name)


@pytest.mark.isolation
@pytest.mark.parametrize("name", list(on_versions(ISOLATION)))
def test_isolation(compare, name):
    compare("isolation", name)


@pytest.mark.regress_spi
@pytest.mark.parametrize("name", list(on_spi(REGRESS)))
def test_regress_spi(compare, name):
    compare("regress", name, SPI_ONLY)


@pytest.mark.isolation_spi
@pytest.mark.parametrize("name", ISOLATION)
def test_isolation_spi(compare, name):
    compare("isolation", name, SPI_ONLY)


def on_sql_edition():
    """The files that tests/guarantees.md names are part of a plain 'make test'."""
    guarantees = (ROOT / "tests/guarantees.md").read_text()
    for kind, folder, tests in ("regress", "sql", REGRESS), ("isolation", "specs", ISOLATION):
        for name in tests:
            if not differs("skip", f"{kind}/{name}"):
                is_guarantee = f"`{kind}/{folder}/{name}." in guarantees
                yield pytest.param(f"{kind}/{name}", marks=[pytest.mark.quick] * is_guarantee)


@pytest.mark.hosted
@pytest.mark.parametrize("name", list(on_sql_edition()))
def test_sql_edition(sh, start_server, pytestconfig, sql_edition_config, name):
    start_server(pg_config=sql_edition_config, shared=True, template=True)
    has_passed, expected, actual = run_file(sh, *name.split("/", 1))
    if has_passed:
        return
    if not differs("diff", name):
        sh.run('diff -U3 "$1" "$2"; exit 1', expected, actual)
    # Removes the padding of tables, so that a different value changes only its own row, and error contexts, which name
    # PL/pgSQL functions here.
    unaligned = r"/^[-+]+$/d; s/ *\| */|/g; s/^ +//; s/ +$//; /^\|{6}[^|]+$/d"
    unaligned += r"; s/\|(SQL statement|PL\/pgSQL function) .*//"
    difference, recorded = sh.folder / "difference", ROOT / "tests/hosted/differs" / name
    code = """diff <(sed -E "$1" "$2") <(sed -E "$1" "$3") | grep '^[<>]' >"$4" || true"""
    sh.run(code, unaligned, expected, actual, difference)
    # This edition's output must never become the extension's expected output.
    if pytestconfig.option.accept:
        recorded.parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(difference, recorded)
    sh.run('diff "$1" "$2"', recorded, difference)
