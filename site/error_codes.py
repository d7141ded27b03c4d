"""Makes HTTP statuses and SQLSTATEs searchable. Sphinx's full-text search ignores numbers, but finds index entries."""

import re
from typing import Any

from docutils import nodes  # type: ignore[import-untyped]
from sphinx import addnodes  # type: ignore[import-not-found]

# For each kind of code: its pattern, the page whose tables define it, and a phrase that longer queries match.
KINDS = (
    (re.compile(r"\b[45]\d\d\b"), "http-reference", "HTTP {0} error"),
    (re.compile(r"\b(?:\d[0-9A-Z]|P0|XX)[0-9A-Z]{3}\b"), "reference", "SQLSTATE {0} error"),
)
# Its numbers are measurements.
NOT_INDEXED = "benchmarks"


def index_codes(app: Any, document: Any) -> None:
    """Adds an entry for each row that defines a code, and for the code's first mention in each other section."""
    page = app.env.docname
    entries, seen = [], set()
    for number, paragraph in enumerate(document.findall(nodes.paragraph) if page != NOT_INDEXED else ()):
        text, is_cell = paragraph.astext(), isinstance(paragraph.parent, nodes.entry)
        # The search shows the target's text as the result's summary.
        target, anchor = paragraph.parent.parent if is_cell else paragraph, f"mention-{number}"
        section = target
        while section.parent and not isinstance(section, nodes.section):
            section = section.parent
        for pattern, defining_page, phrase in KINDS:
            for code in pattern.findall(text):
                defines = is_cell and page == defining_page and text == code
                if not defines and (section, code) in seen:
                    continue
                seen.add((section, code))
                target["ids"] = target["ids"] or [anchor]
                # Main entries come first in the results.
                main = "main" if defines or page == "troubleshooting" else ""
                entries += [("single", each, target["ids"][0], main, None) for each in (code, phrase.format(code))]
    document += addnodes.index(entries=entries)


def setup(app: Any) -> None:
    app.connect("doctree-read", index_codes)
