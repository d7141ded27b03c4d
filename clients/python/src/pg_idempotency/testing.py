"""Helpers for an application's tests."""

from contextlib import closing

from ._core.install import install
from ._database.drivers import Django, Driver, SqlAlchemy, driver
from ._database.statements import DEFAULT_SCHEMA, Call, text
from ._support.log import best_effort
from ._support.option_forms import checked

__all__ = ["reset"]

_TABLES = (
    "idempotency_attempt_history",
    "idempotency_record",
    "accepted_message",
    "accepted_position",
    "processed_message",
    "request_result",
)

# Waiting for a row that the test's transaction has locked would never end.
_DELETE_ATTEMPTS = """
    WITH attempt AS (
        DELETE FROM {0}.idempotency_record
         WHERE (scope, operation, request_key) IN (
               SELECT scope, operation, request_key FROM {0}.idempotency_record
                WHERE attempt IS NOT NULL FOR UPDATE SKIP LOCKED)
        RETURNING scope, operation, request_key)
    DELETE FROM {0}.idempotency_attempt_history WHERE (scope, operation, request_key) IN (TABLE attempt)"""


def reset(connection: object, *, schema: str = DEFAULT_SCHEMA) -> None:
    """Deletes every key and message ID, so use it only on a test database. Contracts and accounts stay.

    Installs the SQL edition if the schema has neither edition, as when migrations are disabled. Commits unless a
    transaction is open, and does nothing on other databases. Inside a transaction of SQLAlchemy or Django, it also
    deletes committed attempts on a second connection, because `mode="attempt"` does not see the test's transaction.
    """
    schema = checked("schema", schema)
    database, quoted = driver(connection), '"' + schema.replace('"', '""') + '"'
    if not database.is_postgresql():
        return
    # Without parameters, drivers differ in how they treat "%".
    escaped = "U&" + quoted.replace("\\", "\\\\").replace("%", "\\0025")
    if database.in_transaction():
        with best_effort("delete the committed attempts"):
            _delete_attempts(database, quoted, escaped)
    with database.transaction():
        if not _is_installed(database, quoted):
            install(connection, schema=schema)
        for table in _TABLES:
            database.execute(f"DELETE FROM {escaped}.{table}")


def _is_installed(database: Driver, quoted: str) -> bool:
    return database.call(Call("pg_catalog", "to_regclass", "*", (text(f"{quoted}.idempotency_record"),)))[0] is not None


def _delete_attempts(database: Driver, quoted: str, escaped: str) -> None:
    """Deletes committed attempts on a second connection, outside the test's transaction. Needs an ORM's settings."""
    if isinstance(database, Django):
        from .django._attempt.store import AliasSource

        connection = AliasSource(database.connection.alias).connect()
    elif isinstance(database, SqlAlchemy):
        from ._attempt.engines import EngineSource

        connection = EngineSource(lambda: database.connection, None).connect()
    else:
        return
    with closing(connection), (other := driver(connection)).transaction():
        other.execute("SET LOCAL lock_timeout = '1 s'")
        if _is_installed(other, quoted):
            other.execute(_DELETE_ATTEMPTS.format(escaped))
