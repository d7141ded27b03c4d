"""The header that contains the key."""

import re

from ..errors import InvalidKeyError

# Group 1 is a quoted key, in which only a quote or backslash can be escaped. Group 2 is a bare key.
_KEY = re.compile(r'"((?:[^"\\]|\\["\\])+)"|([^"]+)')


def parse_key(header: str | None, name: str = "Idempotency-Key") -> str:
    """Returns the key in the value of the header `name`, quoted or bare. Join repeated headers with commas first.

    Raises `InvalidKeyError` if the header is missing, malformed or repeated. The database checks the length.
    """
    if header is None:
        raise InvalidKeyError(f"the {name} header is required")
    header = header.strip(" \t")
    if header in ("", '""'):
        raise InvalidKeyError(f"the {name} header is empty")
    if "," in header:
        raise InvalidKeyError(f"the {name} header contains a comma or is repeated; send one key without commas")
    if other := re.search("[^ -~]", header):
        raise InvalidKeyError(
            f"the {name} header contains 0x{ord(other[0]):02X} at position {other.start() + 1}; "
            "use printable ASCII characters"
        )
    match = _KEY.fullmatch(header)
    if not match:
        raise InvalidKeyError(
            f"the {name} header has a misplaced quote or backslash; "
            'quote the whole key, and inside the quotes use only the escapes \\" and \\\\'
        )
    return match[2] or re.sub(r"\\(.)", r"\1", match[1])
