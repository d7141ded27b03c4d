"""The file and the packages' installers work after the changes that editors, Git and migration tools make to SQL."""

import re

import pytest
from harness.shell import ROOT

pytestmark = pytest.mark.hosted

EDITION = (ROOT / "sql/hosted/idempotency.sql").read_text()
RELEASED = (ROOT / "tests/upgrade/0.7.0/hosted.sql").read_text()
CHOICE = "SET idempotency_sql.install_schema = idempotency;\n"
PACKAGES = ["python/src/pg_idempotency", "typescript/src", "rust/src"]
TRANSFORMATIONS = {
    "crlf": lambda text: text.replace("\n", "\r\n"),
    "trimmed_lines": lambda text: re.sub(r"\s*\n\s*", "\n", text),
    # These tools do not recognize literals inside a function's body.
    "removed_comments": lambda text: re.sub(r"(?s)--[^\n]*|/\*.*?\*/", "", text),
}
DEBIT = "SELECT idempotency.debit_once(1, 'k', {})"
FIRST_CALL = f"INSERT INTO idempotency.account VALUES (1, 100); {DEBIT.format(1)}"
PROBLEMS = "SELECT problem FROM idempotency.verify_idempotency()"


def installer(package):
    script = (ROOT / "clients" / package / "install.sql").read_text()
    return script.replace("@schema@", b"idempotency".hex()).replace("@edition@", EDITION)


@pytest.fixture(params=TRANSFORMATIONS)
def migrate(request, sh, tenant):
    def run(script):
        (sh.folder / "migration.sql").write_text(TRANSFORMATIONS[request.param](script))
        assert tenant("-f", sh.folder / "migration.sql") == ""

    return run


MIGRATIONS = {
    "file": [CHOICE + EDITION] * 2,
    "packages": list(map(installer, PACKAGES)),
    "update": [CHOICE + RELEASED, CHOICE + EDITION],
}


def check_invalid_calls_are_rejected(tenant):
    assert tenant("-c", DEBIT.format(2)) == "22023"
    assert tenant("-c", "SELECT idempotency.run_sql_once('s', 'a:v1', 'k', '1', 'SELECT 1; SELECT 2')") == "22023"


def check_changed_column_is_reported(tenant):
    """verify_idempotency() reads the tables' definitions from the transformed text."""
    change = "ALTER TABLE idempotency.accepted_position ALTER stream TYPE text COLLATE \"POSIX\""
    assert 'column "stream" does not have collation' in tenant("-c", change, "-c", PROBLEMS)


@pytest.mark.parametrize("migrations", MIGRATIONS)
def test_transformed_file(tenant, migrate, migrations):
    first, *later = MIGRATIONS[migrations]
    migrate(first)
    assert tenant("-c", FIRST_CALL) == '{"balance": 99}'
    for script in later:
        migrate(script)
    assert tenant("-c", DEBIT.format(1), "-c", PROBLEMS) == '{"balance": 99}'
    check_invalid_calls_are_rejected(tenant)
    check_changed_column_is_reported(tenant)
