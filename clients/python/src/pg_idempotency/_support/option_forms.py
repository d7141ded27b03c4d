"""How an option is checked, and the options of the core functions. `_http.option_checks` has those of a route.

No message shows a value, which can be a secret or a URL.
"""

import math
import re
from collections.abc import Callable
from datetime import timedelta
from decimal import Decimal
from numbers import Integral, Real
from typing import Any, NamedTuple

from ..errors import InvalidArgumentError, with_entry

MAX_LEASE = timedelta(days=30).total_seconds()
# An interval cannot be infinite before PostgreSQL 17, so an infinite wait becomes about 30 years.
_INDEFINITELY = 10**9
_TEXT = re.compile("[^\0\ud800-\udfff]+")
_INTERVAL_SETTINGS = "retention", "tombstone_retention", "retry_window", "wait_timeout", "lease", "repeatable_for"


class Rule(NamedTuple):
    """The rule for one option. `accepts` selects the values that `expected` describes, and `convert` normalizes one."""

    expected: str
    accepts: Callable[[Any], object]
    convert: Callable[[Any], Any] = lambda value: value

    def read(self, name: str, value: object, error: type[Exception] | None = None) -> Any:
        """Returns the converted value, or raises `error` if it is invalid.

        By default, a number that is out of range raises the same error as in the database.
        """
        if self.accepts(value):
            return self.convert(value)
        given = "it is None" if value is None else f"the given {type(value).__name__} is not"
        message = f"{name} must be {self.expected}, but {given}"
        error = error or (TypeError if math.isnan(seconds(value)) else InvalidArgumentError)
        # The message of that error can reach a client.
        raise error(message if error is InvalidArgumentError else with_entry(message, "an-option-is-rejected"))


def number(value: Any) -> float:
    """Converts a number to int or float. Returns NaN for another type, so that every comparison is false."""
    if isinstance(value, Integral):
        return int(value)
    return float(value) if isinstance(value, Real | Decimal) else math.nan


def seconds(value: object) -> float:
    return value.total_seconds() if isinstance(value, timedelta) else number(value)


def duration(limits: str, within: Callable[[float], bool]) -> Rule:
    """Returns the rule of a time whose seconds satisfy `within`."""
    return Rule(
        f"a timedelta or a number of seconds, {limits}",
        lambda value: within(seconds(value)) and not isinstance(value, bool),
        seconds,
    )


def optional(rule: Rule) -> Rule:
    return Rule(
        f"None or {rule.expected}",
        lambda value: value is None or rule.accepts(value),
        lambda value: None if value is None else rule.convert(value),
    )


def is_text(value: object) -> bool:
    """Whether this is a non-empty string without NUL or surrogates, which PostgreSQL cannot store."""
    return isinstance(value, str) and _TEXT.fullmatch(value) is not None


FLAG = Rule("True or False", lambda value: isinstance(value, int) and value in (0, 1), bool)
FUNCTION = Rule("a function", callable)
_TIME = duration("at least 0", lambda time: time >= 0)

CORE = {
    "schema": Rule("the name of a schema, such as 'idempotency'", is_text),
    "commit": Rule("True, False or None", lambda value: value is None or isinstance(value, bool)),
    "wait_timeout": optional(_TIME._replace(convert=lambda value: min(seconds(value), _INDEFINITELY))),
    "lease": duration("above 0 and at most 30 days", lambda time: 0 < time <= MAX_LEASE),
    "record": optional(FUNCTION),
    "older_than": duration("finite and at least 0", lambda time: 0 <= time < math.inf),
    "attempt_timeout": duration("finite and above 0", lambda time: 0 < time < math.inf),
    "batch_size": Rule(
        "an integer from 1 to 2147483647",
        lambda value: isinstance(value, Integral) and 1 <= number(value) < 2**31,
        convert=int,
    ),
    "time_limit": optional(_TIME),
    "retention": optional(Rule("a timedelta", lambda value: isinstance(value, timedelta))),
}
# The database reads an interval without a unit as seconds, and drivers do not show its warning.
_INTERVAL = optional(
    Rule(
        "a timedelta, or a string with a unit such as '7 days'",
        # A string must contain more than a number, unless it is "0".
        lambda value: isinstance(value, timedelta) or (isinstance(value, str) and re.search(r"[^-+.\d\s]|^0$", value)),
    )
)


def checked(name: str, value: object, error: type[Exception] | None = None) -> Any:
    """Returns the plain value of a core function's option. A duration becomes seconds."""
    return CORE[name].read(name, value, error)


def checked_setting(name: str, value: object) -> object:
    """Returns a contract's setting as a JSON value. The database checks the names, the other types and the ranges."""
    if name in _INTERVAL_SETTINGS:
        _INTERVAL.read(name, value, InvalidArgumentError)
    return f"{value.total_seconds():f} seconds" if isinstance(value, timedelta) else value
