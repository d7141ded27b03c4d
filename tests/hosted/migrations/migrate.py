"""Runs the SQL edition's file and the packages' installer in a Django or Alembic migration."""

import os
import sys
from pathlib import Path

EDITION = Path(os.environ["EDITION_FILE"]).read_text()
INSTALLER = Path(os.environ["INSTALLER"]).read_text()
STATEMENTS = ["SET LOCAL idempotency_sql.install_schema = idempotency", EDITION, EDITION, INSTALLER, INSTALLER]


def with_django():
    import django
    from django.conf import settings

    database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
    settings.configure(DATABASES={"default": database})
    django.setup()
    from django.db import connection, migrations, models
    from django.db.migrations.executor import MigrationExecutor
    from django.db.migrations.state import ProjectState

    class Install(migrations.Migration):
        operations = [migrations.RunSQL(statement) for statement in STATEMENTS]

    class Orders(migrations.Migration):
        operations = [
            migrations.CreateModel("Order", [("id", models.AutoField(primary_key=True))], {"db_table": "orders"})
        ]

    for migration in (Install("0001", "shop"), Orders("0002", "shop")):
        MigrationExecutor(connection).apply_migration(ProjectState(), migration)


def with_alembic():
    import sqlalchemy
    from alembic.migration import MigrationContext
    from alembic.operations import Operations

    with sqlalchemy.create_engine("postgresql+psycopg://").begin() as connection:
        op = Operations(MigrationContext.configure(connection))
        for statement in STATEMENTS:
            op.execute(statement)
        op.create_table("orders", sqlalchemy.Column("id", sqlalchemy.Integer))


{"django": with_django, "alembic": with_alembic}[sys.argv[1]]()
