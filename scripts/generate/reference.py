"""Fill in the tables of errors and limits in the manual. The rest of the page is written by hand."""

import re
from collections.abc import Iterator
from pathlib import Path

import errors
import limits
from statements import SourceError

PAGE = "docs/reference-errors.md"


def generate(root: Path) -> Iterator[tuple[str, str]]:
    """Yield the path and the text of the page, if the tree has it."""
    if not (root / PAGE).exists():
        return
    page = (root / PAGE).read_text(encoding="utf-8")
    for source, rows in (errors.SOURCES, errors.table_rows(root)), (limits.SOURCE, limits.table_rows(root)):
        marker = f"<!-- `make generate` writes this table from {source}. -->"
        if not (table := re.search(rf"{re.escape(marker)}\n\n.*\n.*\n((?:\|.*\n)*)", page)):
            raise SourceError(f"{PAGE} needs a table after the line {marker}")
        page = page[: table.start(1)] + "".join(f"{row}\n" for row in rows) + page[table.end(1) :]
    yield PAGE, page
