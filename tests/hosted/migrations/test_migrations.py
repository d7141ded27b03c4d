"""Each migration tool installs the SQL edition."""

import pytest


@pytest.mark.migrations
@pytest.mark.one_version
@pytest.mark.parametrize("name", ["alembic", "django", "knex", "node-pg-migrate", "pglite"])
def test_migration_tool(sh, database, name):
    sh.run('locked migrations tests/hosted/migrations/run "$1"', name, CLIENTS_INSTALL=1)
