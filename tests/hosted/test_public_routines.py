"""Every routine in the manual's index has a comment, and accepts arguments of any collation."""

import re

import pytest
from docs.pages import INDEX_ROW
from harness.shell import ROOT

pytestmark = pytest.mark.hosted

INDEX = (ROOT / "docs/reference.md").read_text()
PUBLIC = {*INDEX_ROW.findall(INDEX), "idempotency_sql_version"}
ROUTINES = "SELECT proname FROM pg_proc WHERE pronamespace = 'idempotency'::regnamespace"
CALLS = ROOT / "tests/hosted/collated_calls.sql"
COLLATIONS = {
    "posix": 'FROM "POSIX"',
    "ignoring_case": "(provider = icu, locale = 'und-u-ks-level2', deterministic = false)",
}


def routines(tenant, condition="true"):
    return sorted(tenant("-c", f"{ROUTINES} AND {condition}").split())


def check_only_public_routines_are_not_internal(tenant):
    public = [name for name in routines(tenant) if name in PUBLIC]
    assert public and routines(tenant, "obj_description(oid, 'pg_proc') !~ '^Internal'") == public


def check_deprecated_routines_are_marked(tenant):
    deprecated = sorted(re.findall(r"deprecated\.md#(\w+)\)", INDEX))
    assert routines(tenant, "obj_description(oid, 'pg_proc') ~ '^Deprecated'") == deprecated


def check_no_comment_describes_the_extension(tenant):
    assert routines(tenant, "obj_description(oid, 'pg_proc') ~ 'extension|scope (not )?granted'") == []


def test_comments(tenant, edition):
    check_only_public_routines_are_not_internal(tenant)
    check_deprecated_routines_are_marked(tenant)
    if edition == "sql_edition":
        check_no_comment_describes_the_extension(tenant)


def check_calls_cover_every_routine_with_text(tenant):
    with_text = PUBLIC.intersection(routines(tenant, "oidvectortypes(proargtypes) ~ 'text'"))
    assert not with_text - set(re.findall(r"(\w+)\(", CALLS.read_text()))


@pytest.mark.oldest_version
@pytest.mark.parametrize("collation", COLLATIONS)
def test_collated_arguments(sh, tenant, edition, collation):
    check_calls_cover_every_routine_with_text(tenant)
    if tenant("-c", f"CREATE COLLATION public.custom {COLLATIONS[collation]}") == "0A000":
        pytest.skip("this server was built without ICU")
    sh.run('sql -U postgres -d postgres -c "CREATE DATABASE plain OWNER tenant TEMPLATE $PGDATABASE"')

    def results(*options):
        return tenant(*options, "-v", "ON_ERROR_STOP=0", "-f", CALLS).splitlines()

    expected = results("-d", "plain", "-v", "collation=default")
    errors = [line for line in expected if re.fullmatch(r"\d\w{4}", line)]
    assert errors == ["22023"] * CALLS.read_text().count("-- 22023")
    assert results("-v", "collation=custom") == expected
