"""Makes HTTP statuses and SQLSTATEs searchable. Sphinx's full-text search ignores numbers, but finds index entries."""

import re
from typing import Any

from docutils import nodes  # type: ignore[import-untyped]
from sphinx import addnodes  # type: ignore[import-not-found]

# For each kind of code: its pattern, the page whose tables define it, and a phrase that longer queries match.
KINDS = (
    (re.compile(r"\b[45]\d\d\b"), "http-reference", "HTTP {0} error"),
    (re.compile(r"\b(?:\d[0-9A-Z]|P0|XX)[0-9A-Z]{3}\b"), "reference-errors", "SQLSTATE {0} error"),
)
# Its numbers are measurements.
NOT_INDEXED = "benchmarks"


def index_codes(app: Any, document: Any) -> None:
    """Indexes each code's first mention on a page. Its definitions and troubleshooting entries rank above those."""
    page = app.env.docname
    paragraphs = list(document.findall(nodes.paragraph)) if page != NOT_INDEXED else []
    entries, seen = [], set()
    for number, paragraph in enumerate(paragraphs):
        text, is_cell = paragraph.astext(), isinstance(paragraph.parent, nodes.entry)
        # The search shows the target's text as the summary, and a page's targets in descending order of their IDs.
        target, anchor = paragraph.parent.parent if is_cell else paragraph, f"code-{len(paragraphs) - number:04}"
        for pattern, defining_page, phrase in KINDS:
            for code in pattern.findall(text):
                is_main = page == "troubleshooting" or (is_cell and page == defining_page and text == code)
                if is_main or code not in seen:
                    seen.add(code)
                    target["ids"] = target["ids"] or [anchor]
                    for name in code, phrase.format(code):
                        entries.append(("single", name, target["ids"][0], "main" if is_main else "", None))
    document += addnodes.index(entries=entries)


def setup(app: Any) -> None:
    app.connect("doctree-read", index_codes)
