"""reset_request() writes the key and the login role to the server log, in both editions."""

import re
from pathlib import Path

import pytest

pytestmark = pytest.mark.life

INSTALL = {"extension": "CREATE EXTENSION idempotency", "sql_edition": r"\i sql/hosted/idempotency.sql"}
RESET = r"""SELECT FROM run_sql_once('s', 'a:v1', E'k\nLOG:  forged', '"secret"', 'SELECT 1');
            SELECT reset_request('s', 'a:v1', E'k\nLOG:  forged'), reset_request('s', 'a:v1', 'unused')"""


@pytest.mark.parametrize("edition", INSTALL)
def test_reset_is_logged(sh, database, edition):
    sh.run('sql -c "CREATE ROLE ada LOGIN SUPERUSER" -c "CREATE SCHEMA idempotency"')
    as_ada = """PGOPTIONS='-c search_path=idempotency' sql -U ada -c "$1" -c "$2" -c "$3" >/dev/null"""
    assert sh.run(as_ada, INSTALL[edition], *RESET.split(";")) == ""
    log = Path(sh.env["HARNESS_CLUSTER"], "server.log").read_text()
    assert re.findall("LOG:  idempotency key was reset.*", log) == [
        r'LOG:  idempotency key was reset by login role "ada": scope "s", operation "a:v1", key "k\nLOG:  forged", '
        "state completed"
    ]
