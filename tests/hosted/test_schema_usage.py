"""In both editions, grant_idempotency() grants USAGE on a dedicated schema, or warns if the role lacks it."""

from collections.abc import Callable

import pytest
from harness.shell import Shell

pytestmark = [pytest.mark.hosted, pytest.mark.oldest_version]

EDITIONS = {
    "extension": 'CREATE EXTENSION idempotency SCHEMA "Our keys"',
    "sql_edition": r"\i sql/hosted/idempotency.sql",
}
GRANT = "SELECT grant_idempotency('\"Web app\"', 'use', '{*}')"
CALL = "SELECT accept_message('s', 'm')"
ADVICE = 'GRANT USAGE ON SCHEMA "Our keys" TO "Web app"'
HAS_USAGE = "SELECT has_schema_privilege('Web app', 'Our keys', 'USAGE')"

Query = Callable[[str, str], str]


@pytest.fixture(params=EDITIONS)
def query(sh: Shell, database: None, request: pytest.FixtureRequest) -> Query:
    """Installs an edition as the role keeper. Returns a function that runs a statement as a role."""

    def run(role: str, statement: str) -> str:
        return sh.run("""sql -U "$1" -c 'SET search_path = "Our keys"' -c "$2" """, role, statement)

    run("postgres", 'CREATE ROLE keeper LOGIN; CREATE ROLE "Web app" LOGIN; GRANT CREATE ON DATABASE test TO keeper')
    run("keeper", 'CREATE SCHEMA "Our keys"')
    run("keeper", EDITIONS[request.param])
    return run


def test_usage_of_a_dedicated_schema(query: Query) -> None:
    # None of these is an object that USAGE would expose.
    query("postgres", "CREATE VIEW public.elsewhere AS SELECT '\"Our keys\"'::regnamespace")
    query("keeper", "CREATE INDEX ON account (balance)")
    query("keeper", 'ALTER DEFAULT PRIVILEGES IN SCHEMA "Our keys" GRANT SELECT ON SEQUENCES TO PUBLIC')
    assert query("keeper", "SELECT revoke_idempotency('\"Web app\"')") == ""
    assert query("keeper", HAS_USAGE) == "f"
    assert query("keeper", GRANT) == ""
    assert query("Web app", CALL) == "t"


def test_usage_of_a_shared_schema(query: Query) -> None:
    for kind, name, definition in (
        ("TABLE", "account_2024", "()"),
        ("FUNCTION", "debit_once(text)", "RETURNS int RETURN 1"),
        ("TYPE", "mood", "AS ENUM ()"),
        ("COLLATION", "bytewise", 'FROM "C"'),
    ):
        query("keeper", f"CREATE {kind} {name} {definition}")
        warning = query("keeper", GRANT)
        assert warning.startswith("WARNING") and "other objects" in warning and ADVICE in warning
        assert query("keeper", HAS_USAGE) == "f"
        query("keeper", f"DROP {kind} {name}")

    query("keeper", f"CREATE TABLE other (); {ADVICE}")
    assert query("Web app", CALL) == "t"
    assert query("keeper", GRANT) == ""


def test_usage_of_another_roles_schema(query: Query) -> None:
    query("postgres", 'ALTER SCHEMA "Our keys" OWNER TO postgres; GRANT USAGE ON SCHEMA "Our keys" TO keeper')
    warning = query("keeper", GRANT)
    assert warning.count("WARNING") == 1 and "owner of the schema" in warning and ADVICE in warning
    assert query("keeper", HAS_USAGE) == "f"

    query("postgres", 'GRANT USAGE ON SCHEMA "Our keys" TO keeper WITH GRANT OPTION')
    assert query("keeper", GRANT) == ""
    assert query("Web app", CALL) == "t"
