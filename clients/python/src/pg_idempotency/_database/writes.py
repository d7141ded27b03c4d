"""Asks the server about the writes that the text of a statement does not show."""

from collections.abc import Collection, Iterable

from .drivers import Driver
from .statements import literal

# Looks for this transaction's write locks on ordinary, partitioned and foreign tables. Rolling back a savepoint
# releases its locks, so these locks belong to writes that COMMIT would keep. Returns a condition, or NULL for none.
#
# A statement that finds no row takes such a lock too, so its table counts only if it has new rows, as from a trigger or
# a cursor that the guard cannot see. The session's count of inserted rows can rule that out. It also includes
# rolled-back rows and recent transactions, so the rows themselves decide, if they are few and readable.
_FIND_WRITES = """SELECT pg_catalog.string_agg(CASE
      WHEN c.relname <> ALL ({unchanged}) THEN 'true'
      WHEN pg_catalog.pg_stat_get_xact_tuples_inserted(t.oid) = 0
           AND pg_catalog.current_setting('track_counts')::bool THEN NULL
      WHEN t.relkind = 'f' OR pg_catalog.pg_relation_size(t.oid) > 1000000 OR pg_catalog.row_security_active(t.oid)
           OR NOT pg_catalog.has_table_privilege(t.oid, 'SELECT')
           OR NOT pg_catalog.has_schema_privilege(t.relnamespace, 'USAGE') THEN NULL
      ELSE 'EXISTS (SELECT FROM ONLY ' || t.oid::pg_catalog.regclass || ' WHERE pg_catalog.age(xmin) <= 0)' END, ' OR ')
    FROM pg_catalog.pg_locks AS l
    JOIN pg_catalog.pg_class AS t ON t.oid = l.relation
    JOIN pg_catalog.pg_class AS c ON c.oid = coalesce(pg_catalog.pg_partition_root(l.relation), l.relation)
   WHERE l.pid = pg_catalog.pg_backend_pid() AND l.mode IN ('RowExclusiveLock', 'AccessExclusiveLock')
     AND t.relkind IN ('r', 'p', 'f') AND c.relname NOT IN ('idempotency_record', 'idempotency_late_transaction')"""


def has_writes(database: Driver, unchanged_tables: Iterable[str]) -> bool:
    """Whether the transaction has run a write on a table of the application. In `unchanged_tables`, only rows count."""
    condition = database.execute(_FIND_WRITES.format(unchanged=_names(filter(str.isidentifier, unchanged_tables))))[0]
    if not condition or "true" in condition.split(" OR ") or "%" in condition:  # A driver would misread that sign.
        return bool(condition)
    return bool(database.execute(f"SELECT {condition}")[0])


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
