"""Detects a write that depends on an earlier statement's result, such as a generated ID, and so cannot run again."""

import re
from collections.abc import Iterator, Mapping
from typing import Any

from ..._support.private_names import peek_rows

Words = frozenset[str]
"""A value as its words, because a later statement can have it in another type, or inside a string or its SQL."""


def input_words(sql: object, parameters: object) -> Words:
    return frozenset().union(*_values([sql, parameters]))


def new_values(cursor: Any, sent: Words) -> set[Words]:
    """Returns the values of a statement's result, except text that it has sent. An equal number may be a new ID."""
    rows = peek_rows(cursor) if cursor.description and cursor.rowcount > 0 else []
    return {value for value in _values(rows) if value and (not value <= sent or "".join(value).isdecimal())}


def _values(value: object) -> Iterator[Words]:
    value = getattr(value, "obj", getattr(value, "adapted", value))  # The JSON wrappers of psycopg and psycopg2.
    if isinstance(value, Mapping | list | tuple):
        for member in value.values() if isinstance(value, Mapping) else value:
            yield from _values(member)
    elif not isinstance(value, bool | None):
        yield frozenset(re.findall(r"\$?[^\W_]+", str(value)))
