"""A database that belongs to an ordinary role, for the tests of the SQL edition's installation."""

import pytest


@pytest.fixture
def tenant(sh, database):
    """A function that runs psql with these arguments as the database's owner, and returns the results or the error."""
    sh.run('sql -c "CREATE ROLE tenant LOGIN" -c "ALTER DATABASE $PGDATABASE OWNER TO tenant"')
    sh.env["PGUSER"] = "tenant"
    return lambda *arguments: sh.run('sql -v VERBOSITY=sqlstate "$@" 2>&1 | sed "s/.*ERROR:  //" || true', *arguments)


@pytest.fixture(params=["sql_edition", "extension"])
def edition(request, tenant):
    """Installs each edition in the schema idempotency, and puts that schema on the owner's search_path."""
    assert tenant("-c", "CREATE SCHEMA idempotency; ALTER ROLE tenant SET search_path = idempotency, public") == ""
    if request.param == "extension":
        assert tenant("-c", "CREATE EXTENSION idempotency") == ""
    else:
        assert tenant("-f", "sql/hosted/idempotency.sql") == ""
    return request.param
