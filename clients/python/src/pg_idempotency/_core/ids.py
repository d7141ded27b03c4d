"""Notices a missing value that was formatted into a key or message ID."""

import re

from .._support.log import warn_once

# A producer in another language may have built the ID. Random IDs end in three given letters too often.
_MISSING = re.compile(r"(?:undefined|null|None|(?<![A-Za-z0-9])NaN)\Z")


def check_id(argument: str, value: object) -> None:
    """Only warns, because such an ID can be intended."""
    if isinstance(value, str) and (missing := _MISSING.search(value)):
        warn_once(
            f"{argument} ends in {missing[0]}, so later calls may be skipped as duplicates; "
            "check that the value from which it is built is not missing",
            "a-key-or-message-id-is-rejected",
        )
