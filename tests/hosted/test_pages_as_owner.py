"""An ordinary owner of a database can follow the manual's first steps, and its procedures for the tables."""

import json
import re

import pytest
from docs.pages import judge, session
from docs.procedures import follow, prose, query, steps
from harness.shell import ROOT

pytestmark = pytest.mark.hosted

QUICK_START = "sql-quick-start/sql-quick-start"
[INSTALL] = steps("hosted", "Install")
[UNINSTALL] = steps("hosted", "Uninstall")
# The quick start debits 100 from a balance of 1000 with this call.
QUICK_START_DEBIT, ITS_RESPONSE = "SELECT idempotency.debit_once(1, 'checkout-1', 100)", '{"balance": 900}'
LARGE_ENOUGH_TO_COMPRESS = 20_000


@pytest.mark.parametrize("is_extension", [True, False])
def test_quick_start_as_owner(sh, tenant, is_extension):
    script = "\n".join(session(ROOT, QUICK_START, sh.folder))
    # The page leaves this statement to an administrator.
    script = re.sub(r"(?m)^CREATE ROLE .*", r"""\\! "$PSQL" -X -U postgres -c '\g<0>'""", script)
    if not is_extension:
        follow(sh, INSTALL)
        script = re.sub(r"(?m)^CREATE (SCHEMA|EXTENSION) .*", "", script)
    output = sh.run('"$PSQL" -X -e -v VERBOSITY=verbose -f - <<<"$1"', script)
    assert list(judge(ROOT, QUICK_START, output)) == []
    assert tenant("-U", "webapp", "-c", QUICK_START_DEBIT) == ITS_RESPONSE


def test_uninstall(sh, tenant):
    objects = "SELECT count(*) FROM pg_depend"
    before = tenant("-c", objects)
    follow(sh, INSTALL)
    assert tenant("-c", "SELECT idempotency.accept_message('s', 'm')") == "t"
    follow(sh, UNINSTALL)
    assert tenant("-c", objects) == before


def test_stop_using_lz4(sh, edition):
    [clause] = re.findall(r"To stop using lz4.*?(SET COMPRESSION \w+)", prose("reference-views"))
    body = f"to_jsonb(repeat('x', {LARGE_ENOUGH_TO_COMPRESS}))"
    script = f"""ALTER TABLE idempotency_record ALTER COLUMN response {clause};
                 SELECT FROM run_sql_once('s', 'a:v1', 'k', {body}, 'SELECT $1');
                 SELECT pg_column_compression(response) FROM idempotency_record"""
    assert query(sh, script) == "pglz"


def test_empty_the_tables(sh, edition):
    calls = """INSERT INTO account VALUES (1, 10);
               SELECT debit_once(1, 'k', 1), consume_once('s', md5('m')::uuid, 1, 1);
               SELECT accept_message('s', 'm'); SELECT accept_position('s', 'log', 1);
               SELECT state FROM begin_attempt('s', 'a:v1', 'k', '1')"""
    first = query(sh, calls)
    query(sh, *steps("drivers", "Tests that empty all tables"))
    assert query(sh, calls) == first


def test_find_stored_credentials(sh, edition):
    for key, header in ("harmless", "x-cookie: 1"), ("exposed", "x-middleware-set-cookie: session=1"):
        response = json.dumps({"version": 1, "body": "", "headers": ["location: /", header]})
        query(sh, f"SELECT FROM run_sql_once('ada', 'http:v1', '{key}', '{response}', 'SELECT $1')")
    assert query(sh, *steps("../CHANGELOG", "Find stored credentials")) == "ada|http:v1|exposed"
