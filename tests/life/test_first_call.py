"""A session's first call checks every column of the extension's tables, without a catalog scan for each."""

import pytest

pytestmark = pytest.mark.life

COLUMN_SCANS = """SELECT pg_stat_get_xact_numscans('pg_attribute_relid_attnum_index'::regclass)
                       + pg_stat_get_xact_numscans('pg_attribute_relid_attnam_index'::regclass)"""
RESERVATION = "SELECT FROM reserve_request('s', 'a:v1', 'k', '1')"
DROPPED_COLUMNS = 200
# Allows for a cache reset, which other sessions can cause, but not for a scan for each dropped column.
SCAN_MARGIN = DROPPED_COLUMNS // 2


@pytest.fixture
def session(sh, database):
    """A function that runs statements in a new session, in a database with the extension."""
    sh.run('sql -c "CREATE EXTENSION idempotency"')
    return lambda statements: sh.run('sql -c "$1"', statements)


def test_first_call_does_not_scan_for_each_column(session):
    def scans():
        before, after = session(f"BEGIN; {COLUMN_SCANS}; {RESERVATION}; {COLUMN_SCANS}; ROLLBACK").split()
        return int(after) - int(before)

    narrow = scans()
    # Dropped columns stay in the catalog, and do not prevent direct access.
    add_and_drop = "ALTER TABLE idempotency_record ADD extra int; ALTER TABLE idempotency_record DROP extra;"
    session(add_and_drop * DROPPED_COLUMNS)
    assert 0 < scans() < narrow + SCAN_MARGIN


def test_first_call_warns_about_a_renamed_column(session):
    """Like an added column, it prevents a restore, although the number of columns is unchanged."""
    session("ALTER TABLE account RENAME balance TO cents")
    assert 'column "cents" was added to table "account"' in session(f"BEGIN; {RESERVATION}; ROLLBACK")
