"""Decides when a session-level advisory lock must be kept, so that it lasts as long as the writes under it."""

from collections.abc import Sequence
from itertools import takewhile

from ..._database.statements import Row, literal
from ...errors import is_advisory_deadlock
from .statements import SESSION_LOCKS, SESSION_UNLOCKS, Kind, Statement

# Takes each advisory lock of the session again, for the transaction. That cannot wait.
KEEP_LOCKS = """SELECT pg_catalog.count(CASE
         WHEN objsubid = 1 AND mode = 'ShareLock' THEN pg_catalog.pg_try_advisory_xact_lock_shared(high << 32 | low)
         WHEN objsubid = 1 THEN pg_catalog.pg_try_advisory_xact_lock(high << 32 | low)
         WHEN mode = 'ShareLock' THEN pg_catalog.pg_try_advisory_xact_lock_shared(classid::int4, objid::int4)
         ELSE pg_catalog.pg_try_advisory_xact_lock(classid::int4, objid::int4) END)
      FROM pg_catalog.pg_locks, LATERAL (SELECT classid::int8 AS high, objid::int8 AS low) AS halves
     WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid()"""
_LOCK_NAME = "ROW(classid, objid, objsubid, mode)::text"
LIST_LOCKS = f"""SELECT pg_catalog.pg_backend_pid(), coalesce(pg_catalog.string_agg({_LOCK_NAME}, ''), '')
      FROM pg_catalog.pg_locks WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid()"""


def release_later_locks(listed: Row) -> str:
    """Returns a query that unlocks, once, each lock that is newer than a row of LIST_LOCKS. True if it found any."""
    pid, names = listed
    return f"""SELECT pg_catalog.bool_or(CASE
         WHEN objsubid = 1 AND mode = 'ShareLock' THEN pg_catalog.pg_advisory_unlock_shared(high << 32 | low)
         WHEN objsubid = 1 THEN pg_catalog.pg_advisory_unlock(high << 32 | low)
         WHEN mode = 'ShareLock' THEN pg_catalog.pg_advisory_unlock_shared(classid::int4, objid::int4)
         ELSE pg_catalog.pg_advisory_unlock(classid::int4, objid::int4) END)
      FROM pg_catalog.pg_locks, LATERAL (SELECT classid::int8 AS high, objid::int8 AS low) AS halves
     WHERE locktype = 'advisory' AND pid = pg_catalog.pg_backend_pid() AND pid = {pid}
       AND pg_catalog.strpos({literal(names)}, {_LOCK_NAME}) = 0"""


class SessionLocks:
    """What the statements of one transaction show about the locks of its connection."""

    def __init__(self) -> None:
        self.may_be_held = False
        """The connection has taken such a lock. Text cannot show how many of them remain."""
        self.has_deadlocked = False
        """A statement was the victim of a deadlock that a kept lock may have caused, in this or another process."""
        self.earlier: Row | None = None
        """In `record`, the row of LIST_LOCKS from before its first lock."""
        self._are_kept = self._has_driver_writes = False
        self._writes_before_outside_locks: list[int] = []
        """For each session-level advisory lock that another connection holds, the number of earlier writes."""

    def must_list(self, statements: Sequence[Statement]) -> bool:
        """Whether the statements take the first lock, and LIST_LOCKS can precede them."""
        leading = takewhile(lambda each: not each.precedes_queries, statements)
        return not self.earlier and any(each.session_locks & SESSION_LOCKS for each in leading)

    def note_outside(self, statement: Statement, writes: int) -> bool:
        """Notes another connection's statement. Returns True if it releases a lock under which there were writes."""
        earlier = self._writes_before_outside_locks
        if statement.session_locks & SESSION_LOCKS:
            earlier.append(writes)
            return False
        return bool(statement.session_locks) and writes > (earlier.pop() if earlier else 0)

    def must_keep(self, statement: Statement, *, has_written: bool) -> bool:
        """Whether KEEP_LOCKS must precede the statement. If so, the caller must send it."""
        if statement.session_locks & SESSION_UNLOCKS:
            is_needed = has_written or self._has_driver_writes
        else:
            is_needed = self.may_be_held and statement.kind in (Kind.WRITE, Kind.CALL)
        if not is_needed or self._are_kept:
            return False
        self._are_kept = True
        return True

    def note_error(self, error: BaseException) -> None:
        self.has_deadlocked |= is_advisory_deadlock(error)

    def note(self, statement: Statement, *, is_of_orm: bool) -> None:
        """Call this after the statement has succeeded."""
        if statement.session_locks & SESSION_LOCKS:
            self.may_be_held, self._are_kept = True, False
        elif statement.kind is Kind.ROLLBACK_TO:
            self._are_kept = False
        elif not is_of_orm and not statement.session_locks:
            self._has_driver_writes |= statement.kind in (Kind.WRITE, Kind.CALL)
