"""One migration in every environment. tests/clients/installer tests the rules, which all packages share."""

from io import StringIO

import pg_idempotency as package
import pytest
import sqlalchemy
import sqlparse
from alembic.migration import MigrationContext
from alembic.operations import Operations
from django.db import connections
from django.db.migrations.state import ProjectState
from pg_idempotency.django import migration


def with_django(_database, schema):
    with connections["default"].schema_editor() as editor:
        migration(schema=schema).database_forwards("app", editor, ProjectState(), None)


def with_alembic(_database, schema):
    with sqlalchemy.create_engine("postgresql+psycopg://shop@", poolclass=sqlalchemy.NullPool).begin() as connection:
        package.install(Operations(MigrationContext.configure(connection)).get_bind(), schema=schema)


def with_alembic_offline(database, schema):
    """Runs each statement of the script in a transaction of its own."""
    options = {"as_sql": True, "output_buffer": (output := StringIO())}
    context = MigrationContext.configure(dialect_name="postgresql", opts=options)
    package.install(Operations(context).get_bind(), schema=schema)
    for statement in sqlparse.split(output.getvalue()):
        with database.transaction():
            database.execute("SET LOCAL ROLE shop")
            database.execute(statement)


@pytest.mark.parametrize("migrate", [with_django, with_alembic, with_alembic_offline])
def test_one_migration_serves_every_environment(database, migrate):
    migrate(database, "idempotency")  # The extension, or an edition that belongs to another role.

    schema = migrate.__name__
    migrate(database, schema)
    database.execute(f"CREATE OR REPLACE FUNCTION {schema}.idempotency_sql_version() RETURNS text RETURN '99.0.0'")
    migrate(database, schema)
    assert database.execute(f"SELECT {schema}.idempotency_sql_version()").fetchone() == ("99.0.0",)
    assert package.once(database, "s", "work:v1", "k", {}, lambda _: 1, schema=schema).response == 1
