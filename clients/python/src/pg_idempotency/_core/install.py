"""Installs the SQL edition, sets contracts and purges, on synchronous connections."""

from datetime import timedelta
from typing import Any

from .._database.drivers import driver, is_instance, is_postgresql_dialect
from .._database.statements import DEFAULT_SCHEMA, Call, checked_retention, contract, install_script
from .._support.option_forms import checked
from .purging import DEFAULT_BATCH_SIZE, Purge


def install(connection: object, *, schema: str = DEFAULT_SCHEMA) -> None:
    """Installs or updates the SQL edition, creating the schema if necessary.

    Changes nothing if the schema contains the extension or a newer edition, or on other databases.
    Fails if the extension is too old for this package.
    """
    schema = checked("schema", schema)
    if _is_offline(connection):
        _print(connection, install_script(schema))
    elif (database := driver(connection)).is_postgresql():
        with database.transaction():
            database.execute(install_script(schema))


def configure_operation(
    connection: object, operation: str, *, commit: bool | None = None, schema: str = DEFAULT_SCHEMA, **settings: object
) -> None:
    """Creates the operation's contract, or changes the named settings of an existing one.

    `commit` is as in `once`, except that None joins any open transaction.

    Each further keyword is a setting of the contract, such as `retention=timedelta(days=7)` or `reconcile=False`. Pass
    a `timedelta` for an interval, a list for an array, and None to restore a default. An unknown setting or an invalid
    value raises `InvalidArgumentError`, and changes nothing. Turning `reconcile` off fails while an attempt needs a
    verdict. Warnings are not raised; look for them in the server's log.

    Call it in a migration, as the owner of the tables. It also works with `alembic upgrade --sql`, and does nothing on
    other databases.
    """
    commit, schema = checked("commit", commit), checked("schema", schema)
    migrate(connection, contract(schema, operation, settings), commit)


def migrate(connection: object, call: Call, commit: bool | None = None) -> None:
    """Runs a migration's call, or prints it in Alembic's offline mode. Does nothing on other databases."""
    if _is_offline(connection):
        _print(connection, call.inline())
    elif (database := driver(connection)).is_postgresql():
        with database.transaction(commit):
            database.call(call)


def set_retention(
    connection: object,
    operation: str,
    duration: timedelta | None,
    *,
    commit: bool | None = None,
    schema: str = DEFAULT_SCHEMA,
) -> None:
    """Sets how long the operation's records are kept; None keeps them indefinitely.

    This is `configure_operation` with only the setting `retention`.
    """
    configure_operation(connection, operation, commit=commit, schema=schema, retention=checked_retention(duration))


def purge(
    connection: object,
    *,
    batch_size: int = DEFAULT_BATCH_SIZE,
    time_limit: float | timedelta | None = None,
    schema: str = DEFAULT_SCHEMA,
) -> int:
    """Deletes records whose retention has ended, committing after each batch, and returns their number.

    No further batch starts after `time_limit`, even if none has found an expired record yet. The next purge resumes
    there. Raises `InTransactionError` inside a transaction block.
    """
    run = Purge(schema, batch_size, time_limit)
    database = driver(connection).require_postgresql()
    while run.call:
        with database.transaction(commit=True):
            row = database.call(run.call)
        run.advance(row)
    return run.total


def _print(connection: Any, statement: str) -> None:
    """Adds a statement to the script of "alembic upgrade --sql", unless it is for another database."""
    from sqlalchemy import DDL

    if is_postgresql_dialect(connection.dialect):
        connection.execute(DDL(statement.replace("%", "%%")))  # type: ignore[no-untyped-call]


def _is_offline(connection: object) -> bool:
    """Recognizes the connection of "alembic upgrade --sql", which prints its statements."""
    return is_instance(connection, "sqlalchemy.engine.mock", "MockConnection")
