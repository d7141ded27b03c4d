"""An ordinary owner of a database can follow the manual's first steps."""

import re

import pytest
from docs.pages import chapter_of, judge, session
from harness.shell import ROOT

pytestmark = pytest.mark.hosted

QUICK_START = "sql-quick-start/sql-quick-start"
INSTALL, UNINSTALL = ("\n".join(chapter_of(ROOT, f"hosted/{name}")[1][0].lines) for name in ("install", "uninstall"))


def follow(sh, command):
    sh.run(f"PATH=$CLIENT_BIN:$PATH; {command}")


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
    assert tenant("-U", "webapp", "-c", "SELECT idempotency.debit_once(1, 'checkout-1', 100)") == '{"balance": 900}'


def test_uninstall(sh, tenant):
    objects = "SELECT count(*) FROM pg_depend"
    before = tenant("-c", objects)
    follow(sh, INSTALL)
    assert tenant("-c", "SELECT idempotency.accept_message('s', 'm')") == "t"
    follow(sh, UNINSTALL)
    assert tenant("-c", objects) == before
