"""Lets `record` read an expired object of an AsyncSession, where MissingGreenlet would make the attempt unknown.

Where SQLAlchemy cannot load an attribute, the object gets back its last values. They expire again before the next
query, which can then replace them.
"""

from collections.abc import Callable
from contextlib import ExitStack
from typing import Any
from weakref import WeakKeyDictionary, WeakValueDictionary

from greenlet import getcurrent  # type: ignore[import-untyped]
from sqlalchemy import Update, event
from sqlalchemy.orm import InstanceState, Mapper, ORMExecuteState, PassiveFlag, Session
from sqlalchemy.orm.attributes import set_committed_value

from ..._support.patches import patch
from ..._support.private_names import attribute_loader
from ..._support.replaced import enter_until, replaced

_by_session: WeakValueDictionary[int | None, "_KeptValues"] = WeakValueDictionary()


def keep_values(session: Session, until: ExitStack) -> None:
    """Call this in SQLAlchemy's greenlet, before the session's objects expire."""
    kept = _by_session.get(session.hash_key) or _KeptValues(session, until)
    for state in session.identity_map.all_states():
        kept.save(state)
    kept.restored.clear()


class _KeptValues:
    def __init__(self, session: Session, until: ExitStack) -> None:
        self._session, self._original_get, self.loading_greenlet = session, session.get, type(getcurrent())
        self._values: WeakKeyDictionary[InstanceState[Any], dict[str, Any]] = WeakKeyDictionary()
        self.restored: dict[InstanceState[Any], set[str]] = {}
        patch(*attribute_loader(), _load)
        _by_session[session.hash_key] = self
        until.callback(_by_session.pop, session.hash_key, None)
        enter_until(until, replaced(session, "get", self._get))
        event.listen(session, "do_orm_execute", listener := self._before_statement)
        until.callback(event.remove, session, "do_orm_execute", listener)

    def save(self, state: InstanceState[Any]) -> None:
        self._values.setdefault(state, {}).update(state.dict)

    def restore_for(self, state: InstanceState[Any], key: str) -> dict[str, Any]:
        """Restores the columns that reading an attribute needs. Returns the object's last values."""
        values = self._values.get(state, {})
        self._restore(state)
        if key not in values and key in state.mapper.relationships:  # Its target may be in the session.
            self._restore_all(state.mapper.relationships[key].mapper)
        return values

    def _restore(self, state: InstanceState[Any]) -> None:
        values = self._values.get(state, {})
        for key in (values.keys() - state.dict.keys()) & set(state.mapper.column_attrs.keys()):
            set_committed_value(state.obj(), key, values[key])
            self.restored.setdefault(state, set()).add(key)

    def _restore_all(self, mapper: Mapper[Any]) -> None:
        for state in self._session.identity_map.all_states():
            if state.mapper.isa(mapper) and state.obj() is not None:
                self._restore(state)

    def _expire_again(self) -> None:
        while self.restored:
            state, keys = self.restored.popitem()
            if (instance := state.obj()) is not None and state.persistent and (keys := keys & state.unmodified):
                self.save(state)
                self._session.expire(instance, keys)  # Without names, this would cascade and discard changes.
                state.expired = True  # Makes get() load it.

    def _get(self, *arguments: Any, **options: Any) -> object:
        self._expire_again()
        return self._original_get(*arguments, **options)

    def _before_statement(self, execution: ORMExecuteState) -> object:
        if isinstance(statement := execution.statement, Update) and (mapper := execution.bind_mapper):
            if len(statement.exported_columns) < len(mapper.local_table.columns):  # RETURNING does not load the object.
                self._restore_all(mapper)  # SQLAlchemy applies an UPDATE only to objects that have not expired.
                try:
                    return execution.invoke_statement()
                finally:
                    self._expire_again()
        if not execution.is_column_load and not execution.is_relationship_load:
            self._expire_again()
        return None


def _load(original: Callable[..., object], attribute: Any, state: InstanceState[Any], key: str, passive: int) -> object:
    kept = _by_session.get(state.session_id)
    if kept and passive & PassiveFlag.SQL_OK and type(getcurrent()) is not kept.loading_greenlet:
        if key in (values := kept.restore_for(state, key)):
            value = values[key]
            return list(value.values()) if attribute.collection and isinstance(value, dict) else value
    return original(attribute, state, key, passive)
