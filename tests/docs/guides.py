#!/usr/bin/env python3
"""Checks that readers can find their way through the manual. Prints each problem.

    guides.py old_links   every page and anchor in published_anchors.txt still exists
    guides.py messages    every page and anchor that the source of a package names exists
    guides.py rules       the path to production has at most 15 numbered rules for each framework and mode
"""

import re
import sys
from collections.abc import Iterator
from pathlib import Path

from pages import manual

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
FRAMEWORKS = "django fastapi flask express fastify nestjs hono fetch axum".split()
MOST_RULES = 15
PAGES = {page.name: page for page in manual(ROOT)}


def old_links() -> Iterator[str]:
    """A section that has moved leaves <a id="..."></a> next to the link to its new place."""
    for line in (HERE / "published_anchors.txt").read_text().splitlines():
        if line.startswith("#"):
            continue
        name, *anchors = line.split()
        if not (page := PAGES.get(name)):
            yield f"the page {name} is gone"
            continue
        kept = {*page.anchors, *re.findall(r'<a id="([\w-]+)"></a>', page.path.read_text())}
        yield from (f"{page.path.name}#{anchor} is gone" for anchor in anchors if anchor not in kept)


def messages() -> Iterator[str]:
    """The file that appends "See troubleshooting.md#..." to a message also declares the package's anchors."""
    for package, suffix in ("python", "py"), ("typescript", "ts"), ("rust", "rs"):
        entries: list[tuple[str, str]] = []
        for path in (ROOT / "clients" / package / "src").rglob(f"*.{suffix}"):
            text = path.read_text()
            links = re.findall(r"(?:docs/|[Ss]ee )([a-z-]+)\.md(?:#([\w-]+))?", text)
            if "troubleshooting.md#" in text:
                declared = re.findall(r"""["']([a-z]+(?:-[a-z]+){2,})["']""", text)
                entries += [("troubleshooting", anchor) for anchor in declared]
                links += entries
            for name, anchor in links:
                if name not in PAGES or (anchor and anchor not in PAGES[name].anchors):
                    yield f"{path.relative_to(ROOT)}: the manual has no {name}.md#{anchor}"
        if not entries:
            yield f"clients/{package} declares no troubleshooting entry"


def rules() -> Iterator[str]:
    """Rules for both modes have a plain number, and the others the letter of their mode."""
    for framework in FRAMEWORKS:
        text = "".join(PAGES[name].path.read_text() for name in ("http", "production", framework))
        numbers: dict[str, list[int]] = {"": [], "T": [], "A": []}
        for mode, number in re.findall(r"\*\*Rule ([TA]?)(\d+)\.", text):
            numbers[mode].append(int(number))
        for mode, found in numbers.items():
            if not found or found != list(range(1, len(found) + 1)):
                yield f"{framework}: the rules {mode}1, {mode}2, ... are numbered {found}"
            if mode and (count := len(numbers[""]) + len(found)) > MOST_RULES:
                yield f"{framework}: {count} rules in mode {mode}, and {MOST_RULES} are the limit"


if __name__ == "__main__":
    sys.exit("\n".join({"old_links": old_links, "messages": messages, "rules": rules}[sys.argv[1]]()) or None)
