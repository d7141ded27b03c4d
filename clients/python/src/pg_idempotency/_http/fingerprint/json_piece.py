"""Reads several elements or members of a large array or object at once, with the C code of the json module."""

from array import array
from itertools import accumulate
from operator import indexOf
from typing import Any, NamedTuple

from .json_small import Outline, decoder_for, depths, encode, encode_lines, outline_of
from .json_text import grows_little

# +1 for an opening bracket and -1 for a closing one, as signed bytes. Any other byte is 0.
_ALL_STEPS = bytes((byte in b"[{") + 0xFF * (byte in b"]}") for byte in range(256))


class Piece(NamedTuple):
    length: int
    """The size of the items in the source, without the comma or closing bracket after the last item."""
    value: Any
    """The items, as a list or a dict."""
    is_sorted: bool
    """Whether the decoder has sorted the members of every object."""
    ensure_ascii: bool
    """Whether to escape the characters after "~" now, rather than when the text is hashed."""

    def elements(self) -> bytes:
        return encode(self.value, self.is_sorted, self.ensure_ascii)[1:-1]

    def members(self) -> tuple[bytes, bytes]:
        """Returns the sorted names, and their values, as lines."""
        names = list(self.value) if self.is_sorted else sorted(self.value)
        values = list(map(self.value.get, names))
        options = self.is_sorted, self.ensure_ascii
        return encode_lines(names, *options), encode_lines(values, *options)


def read_piece(data: bytes, brackets: bytes, max_depth: int) -> Piece | None:
    """Reads the whole items at the start of `data`, which continues a container with these brackets.

    Returns None if the first item is incomplete, if an item is invalid, or if only the incremental parser can decide.
    """
    # An item may be cut off unless a comma follows it. Ending at a comma also keeps the last UTF-8 character whole.
    data = data[: data.rfind(b",") + 1]
    outline = outline_of(data)
    levels = depths(outline.structure)
    if max(levels) >= max_depth:  # The real depth may be one more.
        return None
    # A negative level means that the container ends in the data. The decoder stops there, so no cut is needed.
    if min(levels) >= 0 and not (data := _whole_items(data, outline)):
        return None
    try:
        text = (brackets[:1] + data + brackets[1:]).decode()
        value, end = decoder_for(data, outline).raw_decode(text)
    except (ValueError, RecursionError):
        return None
    if end < len(text):
        text = text[:end]
        data = text[1:-1].encode()
    if not value:  # A comma preceded the closing bracket.
        return None
    return Piece(len(data), value, outline.has_unusual_name, grows_little(data, text))


def _whole_items(data: bytes, outline: Outline) -> bytes:
    """Returns the data before the last comma that is outside all strings and brackets."""
    structure = outline.structure
    cut = structure.rfind(b",")
    if cut < 0:
        return b""
    steps = structure[:cut].translate(_ALL_STEPS)
    if unclosed := steps.count(1) - steps.count(0xFF):
        # The comma is inside an item, so cut before that item. Summed backward from the comma, the steps first reach
        # the number of unclosed brackets at the item's opening bracket.
        outermost = cut - 1 - indexOf(accumulate(array("b", steps[::-1])), unclosed)
        if (cut := structure.rfind(b",", 0, outermost)) < 0:
            return b""
    # The outline has no offsets into the data, but it has every comma. So count the commas from the cut onward,
    # including those in strings, and drop as many from the end of the data.
    later_strings = outline.strings[structure.count(b'"', 0, cut) :]
    return data.rsplit(b",", structure.count(b",", cut) + b"".join(later_strings).count(b","))[0]
