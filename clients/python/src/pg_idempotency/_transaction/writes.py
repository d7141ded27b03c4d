"""Asks the server about the writes that the text of a statement does not show."""

from collections.abc import Collection, Iterable

from .._database.drivers import Driver
from .._database.statements import literal

# Looks for this transaction's write locks on ordinary, partitioned and foreign tables. Rolling back a savepoint
# releases its locks, so these locks belong to writes that COMMIT would keep.
_HAS_WRITES = """SELECT EXISTS (
    SELECT FROM pg_catalog.pg_locks AS l
      JOIN pg_catalog.pg_class AS c ON c.oid = coalesce(pg_catalog.pg_partition_root(l.relation), l.relation)
     WHERE l.pid = pg_catalog.pg_backend_pid() AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
       AND c.relkind IN ('r', 'p', 'f') AND c.relname <> ALL ({}))"""
_OWN_TABLES = "idempotency_record", "idempotency_late_transaction"


def has_writes(database: Driver, ignored_tables: Iterable[str] = ()) -> bool:
    """Whether the transaction has run a write on a table of the application, even one that has found no row."""
    tables = _names([*_OWN_TABLES, *filter(str.isidentifier, ignored_tables)])
    return bool(database.execute(_HAS_WRITES.format(tables))[0])


def may_write(database: Driver, functions: Collection[str], *, counts_built_in: bool = False) -> bool:
    """Whether one of the functions is volatile, the only kind that can write. Built-in ones write to no table."""
    # Two kinds of entry are assumed to write without a lookup: the empty name, which stands for a command such as
    # CALL or DO, and a name with special characters.
    if not functions or not all(map(str.isidentifier, functions)):
        return bool(functions)
    query = f"SELECT FROM pg_catalog.pg_proc WHERE provolatile = 'v' AND proname = ANY ({_names(functions)})"
    if not counts_built_in:
        query += " AND pronamespace <> 'pg_catalog'::pg_catalog.regnamespace"
    return bool(database.execute(f"SELECT EXISTS ({query})")[0])


def _names(names: Iterable[str]) -> str:
    return f"ARRAY[{', '.join(map(literal, names))}]::name[]"
