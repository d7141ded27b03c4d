"""reset_request() writes the key and the login role to the server log, in both editions."""

import pytest

pytestmark = pytest.mark.life

INSTALL = {"extension": "CREATE EXTENSION idempotency", "sql_edition": r"\i sql/hosted/idempotency.sql"}
RESET = r"""SELECT FROM run_sql_once('s', 'a:v1', E'k\nLOG:  forged', '"secret"', 'SELECT 1');
            SELECT reset_request('s', 'a:v1', E'k\nLOG:  forged'), reset_request('s', 'a:v1', 'unused')"""


@pytest.mark.parametrize("edition", INSTALL)
def test_reset_is_logged(sh, database, edition):
    sh.run('sql -c "CREATE ROLE ada LOGIN SUPERUSER" -c "CREATE SCHEMA idempotency"')
    code = """PGOPTIONS='-c search_path=idempotency' sql -U ada -c "$1" -c "$2" -c "$3" >/dev/null
              grep -o 'LOG:  idempotency key was reset.*' "$HARNESS_CLUSTER/server.log" """
    assert sh.run(code, INSTALL[edition], *RESET.split(";")) == (
        r'LOG:  idempotency key was reset by login role "ada": scope "s", operation "a:v1", key "k\nLOG:  forged", '
        "state completed"
    )
