"""A call that needs a newer database names the update, and fails before a provider can act."""

import pg_idempotency as package
import pytest
from conftest import ROOT
from pg_idempotency.http import recover_attempts

UPDATE = "0.9.0 or later.*pg_idempotency.install.*ALTER EXTENSION idempotency UPDATE"


@pytest.fixture(scope="module")
def schema(database):
    with database.transaction():
        database.execute("CREATE SCHEMA old; SET LOCAL idempotency_sql.install_schema = old")
        database.execute((ROOT / "tests/upgrade/0.5.0/hosted.sql").read_text())
    database.execute("GRANT USAGE ON SCHEMA old TO shop; SELECT old.grant_idempotency('shop', 'use', scopes => '{*}')")
    return "old"


def test_attempt(database, schema):
    with pytest.raises(package.ConfigurationError, match=UPDATE):
        package.attempt(database, "ada", "charge:v1", "k", {}, pytest.fail, schema=schema)


def test_route(case, framework, schema, logged):
    case.schema = schema
    assert case.serve(framework)().problem == (500, "configuration")
    assert case.runs == []
    assert logged("0.9.0 or later")


def test_recovery(database, schema):
    with pytest.raises(package.ConfigurationError, match=UPDATE):
        recover_attempts(database, "charge:v1", pytest.fail, 3600, schema=schema)


def test_role_without_the_newer_grants_does_not_start_an_attempt(case, database):
    database.execute("REVOKE EXECUTE ON FUNCTION idempotency.needs_reconciliation FROM shop, shop_reader")
    try:
        assert case.serve("flask")().status == 500
    finally:
        database.execute("SELECT idempotency.idempotency_sync_grants()")
    assert case.runs == []
