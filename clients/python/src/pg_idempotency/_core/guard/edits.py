"""Stores a callback's edits of JSON values, arrays and collections, although a lock has expired their object.

In `order.lines.append(Line(number=next_number()))`, a lock in next_number() expires `order` after Python has evaluated
`order.lines`. The line is then appended to a list that the order no longer has. This module remembers such held values,
and repeats their edits on the reloaded ones. It prevents no expiry, so a read after the lock sees the current row.

The listeners are never removed, because the last flush follows the callback. They ignore objects that are not tracked.
"""

import re
from collections.abc import Collection, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any
from weakref import WeakSet, finalize, ref

from sqlalchemy import __version__, event, inspect
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.orm import InstanceState, Mapper, RelationshipProperty, Session
from sqlalchemy.orm.attributes import flag_modified

from ..._support.log import warn_once
from ..._support.private_names import attribute_name, listen_while_in_use
from .held import HeldCollection, HeldValue, hold_value, is_editable

_KEY = "pg_idempotency_edits"
"""The entry of `InstanceState.info`. A WeakKeyDictionary would leak, because a held collection refers to its state."""
_tracked: set[int] = set()
"""The id() of each state that may have that entry. Reading `info` would create a dictionary for every other object."""
_sessions: WeakSet[Session] = WeakSet()
"""The sessions that have tracked an object, and whose flushes call `_before_flush`."""
_FLUSHES_QUEUED_MEMBERS = [int(number) for number in re.findall(r"\d+", __version__)] >= [2, 0, 19]
"""Whether a flush stores the changes that a backref has queued for an unloaded many-to-many collection."""


class _Edits:
    """The held values and collections of one object, by attribute name."""

    def __init__(self) -> None:
        self.values: dict[str, list[HeldValue]] = {}
        self.collections: dict[str, HeldCollection] = {}
        self.in_record_callback = False

    def __reduce__(self) -> tuple[type, tuple[()]]:
        """Becomes None when the application pickles or copies the object, which includes its `info`."""
        return type(None), ()

    def expired(self, name: str) -> list[HeldValue]:
        return [held for held in self.values.get(name, ()) if held.has_expired]

    def find(self, name: str, value: object) -> HeldValue | None:
        return next((held for held in self.values.get(name, ()) if held.value is value), None)

    def hold(self, name: str, value: object) -> None:
        """Tracks a column's stored value. Of its expired values, only the first is kept, to bound a loop's memory."""
        if held := hold_value(value):
            earlier = [each for each in self.expired(name) if each.value is not value]
            self.values[name] = [*earlier[:1], held]


def _ensure_tracked(state: InstanceState[Any]) -> _Edits:
    if id(state) not in _tracked:
        _tracked.add(id(state))
        finalize(state, _tracked.discard, id(state))
    edits = state.info[_KEY] = state.info.get(_KEY) or _Edits()
    return edits


def track(session: Session, states: Iterable[InstanceState[Any]]) -> None:
    """Copies the objects' editable values at a callback's commit, so that later edits can be detected."""
    if session not in _sessions:
        _sessions.add(session)
        event.listen(session, "before_flush", _before_flush)
    for state in states:
        edits = _ensure_tracked(state)
        for name, value in state.dict.items():
            if is_editable(value) and name in state.mapper.column_attrs and not edits.find(name, value):
                edits.hold(name, value)


@contextmanager
def keeping_edits(state: InstanceState[Any], in_record_callback: bool) -> Iterator[None]:
    """Encloses the expiry of an object at a lock, and notes the values and collections that it removes."""
    edits = _ensure_tracked(state)
    del state.info[_KEY]  # Hides the edits from `_discard_edits`.
    values = {name: edits.find(name, state.dict.get(name)) for name in edits.values}
    collections = {name: ref(state.dict[name]) for name in _loaded_collections(state)}
    yield
    state.info[_KEY], edits.in_record_callback = edits, in_record_callback
    for name, held in values.items():
        if held and name not in state.dict:
            held.has_expired = True
            _listen_to_column(getattr(state.class_, name))
    for name, reference in collections.items():
        # If the collection still exists, the callback holds it.
        if name not in state.dict and (collection := reference()) is not None:
            edits.collections[name] = HeldCollection(collection)


def _loaded_collections(state: InstanceState[Any]) -> list[str]:
    """Omits dynamic and write-only relationships, for which an object's dictionary has only a placeholder."""
    loaded = (each for each in state.mapper.relationships if each.uselist and each.key in state.dict)
    return [each.key for each in loaded if each.lazy not in ("dynamic", "write_only")]


def _listen_to_column(attribute: object) -> None:
    if not event.contains(attribute, "modified", _merge_on_modified):
        listen_while_in_use(attribute, "set", _discard_on_assignment)
        listen_while_in_use(attribute, "modified", _merge_on_modified)


@event.listens_for(Mapper, "expire", raw=True)
def _discard_edits(state: InstanceState[Any], names: Collection[str] | None) -> None:
    """Discards edits at the application's expire() or refresh(), or a real commit or rollback, as without a key."""
    if id(state) in _tracked and (edits := state.info.get(_KEY)):
        if not names:
            del state.info[_KEY]
        for name in names or ():
            edits.values.pop(name, None)
            edits.collections.pop(name, None)


@event.listens_for(Mapper, "refresh", raw=True)
def _restore_values(state: InstanceState[Any], _context: object, names: Collection[str] | None) -> None:
    """Puts edited values back when their columns are reloaded, so that the callback reads its own edits."""
    if id(state) in _tracked and (edits := state.info.get(_KEY)):
        if names is None:  # A query with populate_existing overwrites edits.
            _discard_edits(state, None)
        for name in edits.values.keys() & state.dict.keys() & set(names or ()):
            for held in edits.expired(name):
                state.dict[name] = held.after_reload(state.dict[name])


def _discard_on_assignment(state: InstanceState[Any], _value: object, old: object, initiator: object) -> None:
    """An assignment supersedes the edits of a column's expired values."""
    if id(state) in _tracked and (edits := state.info.get(_KEY)) and edits.expired(name := attribute_name(initiator)):
        replaced = edits.find(name, old)
        del edits.values[name]
        # Forces an UPDATE: the old value already has the edits, so SQLAlchemy might find no change.
        if replaced and replaced.is_edited:
            flag_modified(state.object, name)


def _merge_on_modified(state: InstanceState[Any], initiator: object) -> None:
    """Merges a column's edits at flag_modified(), which MutableDict and MutableList call too."""
    if id(state) in _tracked and (edits := state.info.get(_KEY)):
        _merge_values(state, edits, attribute_name(initiator))


def _merge_values(state: InstanceState[Any], edits: _Edits, name: str) -> None:
    """Merges the edits of a column's expired values into its current value."""
    for held in edits.expired(name):
        current = getattr(state.object, name)  # flag_modified() rejects an attribute that is not loaded.
        if held.value is not current and held.is_edited:
            state.dict[name] = held.apply_to(current, partial(_report_conflict, state, name, edits.in_record_callback))


def _report_conflict(state: InstanceState[Any], name: str, in_record_callback: bool, may_be_redone: bool) -> None:
    problem = (
        f"{state.class_.__name__}.{name} changed after the callback read it, so an edit of the value from before the "
        "lock cannot be stored; lock first, then read and edit. "
        "See python-transactions.md#callbacks in the manual (pg_idempotency/docs)."
    )
    # The `record` callback only gets a warning, because an error would lose the provider's response.
    if not (in_record_callback or may_be_redone):
        raise InvalidRequestError(problem)
    warn_once(problem)


def _before_flush(session: Session, *_: object) -> None:
    """Includes the edits of held values and collections in the flush, and copies the values that it stores."""
    for state in map(inspect, session.dirty):
        if id(state) in _tracked and (edits := state.info.get(_KEY)):
            _merge_collections(state, edits)
            for name in set(state.mapper.column_attrs.keys()) - state.unmodified:
                _merge_values(state, edits, name)  # Again, because an edit can follow its flag_modified().
                edits.hold(name, state.dict.get(name))


def _merge_collections(state: InstanceState[Any], edits: _Edits) -> None:
    for name, held in list(edits.collections.items()):
        if held.is_edited and (name in state.dict or not _is_stored_by_backref(state.mapper.relationships[name])):
            held.apply_to(getattr(state.object, name))
        held.mark_flushed()


def _is_stored_by_backref(relationship: RelationshipProperty[Any]) -> bool:
    """Whether the members already have the edits. Loading the collection for them would fail with lazy="raise"."""
    return bool(relationship.back_populates) and (relationship.secondary is None or _FLUSHES_QUEUED_MEMBERS)
