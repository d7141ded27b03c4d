"""The JSON values, arrays and collections that a callback can still edit after their object has expired."""

from collections.abc import Callable
from copy import deepcopy
from dataclasses import dataclass
from typing import Any

from ..._support.private_names import add_member, collection_members, remove_member

_ABSENT = object()


@dataclass(eq=False)
class HeldValue:
    """A column's value that can be edited in place. SQLAlchemy keeps no history of such edits."""

    value: object
    original: object
    """A copy without the edits that are still to be stored."""
    has_expired: bool = False
    """A lock has removed the value from its object."""
    reloaded: object = _ABSENT
    """A copy of the reloaded value, if that and `value` both differed from `original`."""

    @property
    def is_edited(self) -> bool:
        return self.value != self.original

    def after_reload(self, reloaded: object) -> object:
        """Returns the value for the object: the edited one, unless the stored value has changed too."""
        if self.is_edited:
            if reloaded == self.original:
                return self.value
            self.reloaded = _copy(reloaded)
        return reloaded

    def apply_to(self, current: object, on_conflict: Callable[[bool], None]) -> object:
        """Returns `current` with the edits. Where both have changed, it calls `on_conflict`, and keeps `current`.

        The argument of `on_conflict` is True if the callback has also edited `current`, perhaps to redo the edit.
        """
        may_be_redone = self.reloaded is not _ABSENT and self.reloaded != current
        merged = _merge(self.original, self.value, current, lambda: on_conflict(may_be_redone))
        self.original, self.reloaded = _copy(self.value), _ABSENT
        return merged


def is_editable(value: object) -> bool:
    return isinstance(value, (dict, list, set))


def hold_value(value: object) -> HeldValue | None:
    """Returns None for a value whose edits cannot be detected."""
    if not is_editable(value):
        return None
    try:
        held = HeldValue(value, _copy(value))
        return None if held.is_edited else held
    except Exception:  # The elements of a custom type may not support copies or comparisons.
        return None


def _copy(value: object) -> object:
    """Copies into plain containers. Filling a deep copy of a custom Mutable type would mark its object as modified."""
    if isinstance(value, dict):
        return {key: _copy(member) for key, member in value.items()}
    if isinstance(value, list):
        return [_copy(element) for element in value]
    return set(value) if isinstance(value, set) else deepcopy(value)


def _merge(original: object, edited: object, current: object, on_conflict: Callable[[], None]) -> object:
    """Applies the difference between `original` and `edited` to `current`. Dictionaries are merged by key.

    A container is changed in place, because the callback may hold `current` too. That uses the methods of the built-in
    types, because those of a Mutable type would call flag_modified(), and so start this merge again.
    """
    if edited in (original, current):
        return current
    if not (isinstance(original, dict) and isinstance(edited, dict) and isinstance(current, dict)):
        if current == original:
            return _replace_in_place(current, edited)
        on_conflict()
        return current
    for key in {**original, **edited}:
        merged = _merge(original.get(key, _ABSENT), edited.get(key, _ABSENT), current.get(key, _ABSENT), on_conflict)
        if merged is _ABSENT:
            dict.pop(current, key, None)
        else:
            dict.__setitem__(current, key, merged)
    return current


def _replace_in_place(current: object, edited: object) -> object:
    if isinstance(current, list) and isinstance(edited, list):
        list.__setitem__(current, slice(None), edited)
    elif isinstance(current, set) and isinstance(edited, set):
        set.clear(current)
        set.update(current, edited)
    else:
        return edited
    return current


class HeldCollection:
    """A relationship's expired collection. Editing it marks the object as modified, but a flush does not read it."""

    def __init__(self, collection: object) -> None:
        self._collection, self._flushed = collection, _by_id(collection)

    @property
    def is_edited(self) -> bool:
        return _by_id(self._collection).keys() != self._flushed.keys()

    def apply_to(self, current: object) -> None:
        """Repeats on `current` the additions and removals since `mark_flushed`."""
        edited, present = _by_id(self._collection), _by_id(current)
        for key, member in self._flushed.items():
            if key not in edited and key in present:
                remove_member(current, member)
        for key, member in edited.items():
            if key not in self._flushed and key not in present:
                add_member(current, member)

    def mark_flushed(self) -> None:
        self._flushed = _by_id(self._collection)


def _by_id(collection: object) -> dict[int, Any]:
    """Keys the members by id(), because a mapped class may define its own equality, or be unhashable."""
    return {id(member): member for member in collection_members(collection)}
