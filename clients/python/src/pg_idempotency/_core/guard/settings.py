"""Tracks the settings that a handler changes, because its commit does not reset the local ones."""

import re
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any

from ..._database.statements import literal
from .statements import Statement

# The settings that decide which rows a statement sees or whether a write lasts. The second line matches those that an
# application defines: any name with a dot, unless its prefix belongs to a known extension.
_SENSITIVE_SETTING = re.compile(
    r"role|session_authorization|row_security|search_path|session_replication_role|synchronous_commit"
    r"|(?!(auto_explain|citus|hnsw|idempotency|ivfflat|pg_\w+|plpgsql)\.)[\w$]+(\.[\w$]+)+"
)

Query = Callable[[str], Any]
"""Returns the first row of one of the package's own queries."""


class Settings:
    def __init__(self, *, may_query: bool) -> None:
        self._may_query = may_query
        """False for the `record` callback, which could not choose an isolation level after a query."""
        self.may_be_read_only = False
        """The handler has used SET TRANSACTION, whose effect lasts until its savepoint is released."""
        self._originals: dict[str | None, object] = {}
        self._local: set[str | None] = set()
        """The local settings of the handler's current transaction. None stands for a computed name."""
        self._leftover: set[str | None] = set()
        """The local settings of its earlier transactions, which a real COMMIT would have reset."""
        self._reserving_role: object = None
        """The role that reserved the key. None until the handler changes the role."""

    def begin_transaction(self) -> None:
        self._leftover, self._local = self._leftover | self._local, set()

    def note(self, statement: Statement, parameters: object, query: Query, *, of_route: bool, emulated: bool) -> None:
        """Call this before the statement. `emulated` says that the handler's commits only release savepoints."""
        for name, is_local in statement.changed_settings(parameters):
            if name == "role" and of_route and self._reserving_role is None:
                self._reserving_role = self._originals[name] = _current(name, query)
            if not emulated:
                continue
            # None is a computed name, which could be any setting, and "transaction" stands for SET TRANSACTION.
            self.may_be_read_only |= name in (None, "transaction", "transaction_read_only")
            if not is_local:  # A session-level value would also outlive a real COMMIT.
                if name:
                    self._leftover.discard(name)
                    self._local.discard(name)
                    self._originals.pop(name, None)
            elif name is None or _SENSITIVE_SETTING.fullmatch(name):
                if name and name not in self._originals and self._may_query:
                    self._originals[name] = _current(name, query)
                self._local.add(name)

    def report_leftovers(self, query: Query, report: Callable[[str], None]) -> None:
        """Reports each local setting of a committed transaction that the next statement would still see."""
        for name in self._leftover - self._local:
            if name is None or not self._may_query or _current(name, query) != self._originals[name]:
                report(
                    f"the transaction-local setting {name or 'of a set_config() call'} would outlive the handler's "
                    "commit, which only releases a savepoint; set it in each transaction, or reset it before committing"
                )
            self._leftover.discard(name)  # It has its original value again, or has been reported.

    @contextmanager
    def in_reserving_role(self, query: Query, set_role: Callable[[str], object]) -> Iterator[None]:
        """Runs the block in the role that reserved the key, then restores the handler's role for deferred triggers."""
        if self._reserving_role is None or (role := _current("role", query)) == self._reserving_role:
            yield
            return
        set_role(str(self._reserving_role))
        yield
        set_role(str(role))


def _current(name: str, query: Query) -> object:
    return query(f"SELECT pg_catalog.current_setting({literal(name)}, true)")[0] or ""
