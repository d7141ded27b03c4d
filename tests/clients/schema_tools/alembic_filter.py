"""The Alembic filter of docs/drivers.md hides the schema idempotency from autogenerate, also from alembic_utils."""

import warnings
from types import SimpleNamespace

from alembic.autogenerate import produce_migrations
from alembic.migration import MigrationContext
from alembic_utils.pg_view import PGView
from alembic_utils.replaceable_entity import register_entities
from manual import blocks
from sqlalchemy import MetaData, create_engine, text
from sqlalchemy.exc import SAWarning

warnings.simplefilter("ignore", SAWarning)  # The extension's tables have types that SQLAlchemy does not know.
engine = create_engine("postgresql+psycopg://")


def proposed(**options: object) -> set[tuple[str, str]]:
    """Returns the schema and the kind of each object that autogenerate would create or drop."""
    with engine.connect() as connection:
        context = MigrationContext.configure(connection, opts=options)
        operations = produce_migrations(context, MetaData()).upgrade_ops.ops
    return {(it.target.schema, it.target.type_) if hasattr(it, "target") else (it.schema, "table") for it in operations}


advised: dict[str, object] = {}
[recipe] = blocks("drivers.md", "Migration tools", "py")
exec(recipe, {"context": SimpleNamespace(configure=lambda _, **options: advised.update(options))})

register_entities([PGView("public", "answer", "SELECT 42 AS answer")])
with engine.begin() as connection:
    connection.execute(text("CREATE TABLE unused (); CREATE FUNCTION unused() RETURNS int LANGUAGE sql AS 'SELECT 1'"))
    is_extension = connection.scalar(text("SELECT to_regproc('idempotency.idempotency_sql_version') IS NULL"))

unfiltered = proposed(include_schemas=True)
assert {("idempotency", "table"), ("idempotency", "extension" if is_extension else "function")} <= unfiltered
filtered = proposed(**advised)
assert filtered == {(schema, kind) for schema, kind in unfiltered if schema != "idempotency"}, filtered
assert {(None, "table"), ("public", "function"), ("public", "view")} <= filtered, filtered
print(f"- the filter hides the {'extension' if is_extension else 'SQL edition'}, and nothing of the application")
