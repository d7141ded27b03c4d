#!/usr/bin/env python3
"""The manual as tests read it: README.md and docs/*.md.

    pages.py ROOT chapters                   the chapters that have examples, as PAGE/ANCHOR, one a line
    pages.py ROOT session CHAPTER FOLDER     that chapter as a psql script; its Python blocks are written to FOLDER
    pages.py ROOT judge CHAPTER              what psql printed, on standard input, against what the page says
    pages.py ROOT links                      links and anchors of every page, and how long the pages are
    pages.py ROOT reference                  docs/reference*.md against the extension's objects:
                                             catalog.sql's answer on standard input

A chapter is what stands under a heading of the first or second level, or a whole tutorial. Its blocks are run in their
order:

    ```sql                 must succeed
    ```sql error=22023     every error has that SQLSTATE, and there is at least one
    ```sql results         each comment after a statement is what it returned, apart from a remark in parentheses
    ```sql waits           runs in a second session, and must wait for a lock until the next block has run
    ```python              a program with psycopg, which finds the same database; must end with 0
    ```sh run              one command, in the repository's root, which finds the same database; must end with 0
    ```text                not run: each of its lines was printed, in this order, by the blocks before it

Blocks in any other language are only shown.
"""

import json
import re
import sys
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TypedDict

RUN = ("sql", "python")
FENCE = re.compile(r"^(`{3,})\s*(\S*)\s*(.*)$")
HEADING = re.compile(r"^(#{1,6})\s+(.*?)\s*#*$")
LINK = re.compile(r"!?\[(?:[^\[\]]|\[[^\]]*\])*\]\(\s*<?([^)\s>]+)>?[^)]*\)")
# A row of the table of functions in docs/reference.md, which links to the function's heading.
INDEX_ROW = re.compile(r"^\| \[`(\w+)`\]\([\w.-]+#\1\) \|", re.MULTILINE)
ERROR = re.compile(r"(?:ERROR|FATAL):  ([0-9A-Z]{5}):")

# The pages outside the manual whose links and anchors are checked too. "**" would also search installed packages.
OTHER_PAGES = (
    "CHANGELOG.md",
    ".github/*.md",
    "clients/*/README.md",
    "examples/*.md",
    "examples/*/*.md",
    "examples/*/*/*.md",
    "sql/README.md",
    "tests/*.md",
    "tests/*/README.md",
)

# In lines.
LONGEST_FRONT_PAGE = 160
LONGEST_PAGE = 400
# The pages whose sections build on each other.
TUTORIALS = ("sql-quick-start",)
# The arguments of a function that has more stand in a table, each under its name.
MOST_ARGUMENTS = 12


class Entry(TypedDict):
    """An object of the extension; its parts are a function's arguments or the columns of a view or type."""

    kind: str
    name: str
    signature: str | None
    parts: list[str]


class Catalog(TypedDict):
    """What catalog.sql answers: what the reference has to tell, and the names of what it may."""

    entries: list[Entry]
    others: list[str]


@dataclass
class Block:
    line: int
    language: str
    options: str
    lines: list[str] = field(default_factory=list)

    @property
    def expected_error(self) -> str:
        found = re.search(r"error=([0-9A-Z]{5})", self.options)
        return found.group(1) if found else ""

    @property
    def is_run(self) -> bool:
        return self.language in RUN or self.has("run")

    def has(self, option: str) -> bool:
        return option in self.options.split()

    @property
    def results(self) -> list[str]:
        """The results that the comments show. The option error= checks a comment that shows an error."""
        comments = re.findall(r"; +-- (?!ERROR)(.*?)(?: \(.*\))?$", "\n".join(self.lines), re.MULTILINE)
        return comments if self.has("results") else []


@dataclass
class Page:
    """A page's blocks by chapter, its anchors, and its links with their lines."""

    path: Path
    chapters: dict[str, list[Block]] = field(default_factory=dict)
    headings: list[tuple[int, str]] = field(default_factory=list)
    anchors: list[str] = field(default_factory=list)
    links: list[tuple[int, str]] = field(default_factory=list)
    length: int = 0

    @property
    def name(self) -> str:
        return self.path.stem.lower()


def anchor(heading: str, taken: list[str]) -> str:
    """The anchor that code hosts give a heading: in lower case, without punctuation, numbered where it repeats."""
    text = re.sub(r"\[([^\]]*)\]\([^)]*\)", r"\1", heading).replace("`", "")
    plain = re.sub(r"[^\w\- ]", "", text.lower()).replace(" ", "-")
    found, number = plain, 0
    while found in taken:
        number += 1
        found = f"{plain}-{number}"
    return found


def read(path: Path) -> Page:
    page = Page(path)
    fence, block, chapter = "", None, ""
    lines = path.read_text(encoding="utf-8").splitlines()
    page.length = len(lines)
    for number, line in enumerate(lines, 1):
        mark = FENCE.match(line)
        if block is not None:
            if mark and mark.group(1) == fence and not mark.group(2):
                block = None
            else:
                block.lines.append(line)
        elif mark:
            fence = mark.group(1)
            block = Block(number, mark.group(2), mark.group(3))
            page.chapters.setdefault(chapter, []).append(block)
        else:
            if heading := HEADING.match(line):
                found = anchor(heading.group(2), page.anchors)
                page.anchors.append(found)
                page.headings.append((number, heading.group(2)))
                if len(heading.group(1)) <= (1 if page.name in TUTORIALS else 2):
                    chapter = found
            page.links += [(number, to) for to in LINK.findall(re.sub(r"`[^`]*`", "", line))]
    if block is not None:
        raise SystemExit(f"{path}: the block of line {block.line} has no end")
    return page


def manual(root: Path) -> list[Page]:
    return [read(path) for path in [root / "README.md", *sorted((root / "docs").glob("*.md"))] if path.exists()]


def chapter_of(root: Path, name: str) -> tuple[Page, list[Block]]:
    page_name, _, chapter = name.partition("/")
    page = next(page for page in manual(root) if page.name == page_name)
    return page, page.chapters[chapter]


def chapters(root: Path) -> Iterator[str]:
    for page in manual(root):
        for name, blocks in page.chapters.items():
            if any(block.is_run for block in blocks):
                yield f"{page.name}/{name}"


def second_session(block: Block, folder: Path) -> tuple[str, str]:
    """Returns the psql commands that start a block in a second session, and that print its output when it has ended."""
    file = folder / f"line_{block.line}"
    file.with_suffix(".sql").write_text("\n".join([*block.lines, f"\\echo @@end {block.line}", ""]), encoding="utf-8")
    psql, has_ended = '"$PSQL" -X -v ON_ERROR_STOP=1', f"[ -e '{file}.ended' ]"
    is_waiting = f"{psql} -Atc 'SELECT bool_and(granted) FROM pg_locks' | grep -q f"
    start = (
        f"\\! ({psql} -f '{file}.sql' >'{file}.out' 2>&1; touch '{file}.ended') & "
        f"until {has_ended} || {is_waiting}; do sleep 0.05; done; "
        f"if {has_ended}; then echo 'The second session did not wait.' >'{file}.out'; fi"
    )
    return start, f"\\! until {has_ended}; do sleep 0.05; done; echo @@block {block.line}; cat '{file}.out'"


def session(root: Path, name: str, folder: Path) -> Iterator[str]:
    """Markers in the output tell the blocks apart. A block that fails unexpectedly prints no end marker."""
    collect_second_session = ""
    for block in chapter_of(root, name)[1]:
        if not block.is_run:
            continue
        yield f"\\echo @@block {block.line}"
        if block.has("waits"):
            start, collect_second_session = second_session(block, folder)
            yield start
        elif block.language == "sql":
            yield f"\\set ON_ERROR_STOP {'off' if block.expected_error else 'on'}"
            yield f"\\pset null '{'NULL' if block.results else ''}'"
            yield from block.lines
            yield f"\\echo @@end {block.line}"
            yield collect_second_session
            collect_second_session = ""
        elif block.language == "sh":
            command = " ".join(line.removesuffix("\\") for line in block.lines)
            yield f"\\! {command} && echo @@end {block.line}"
        else:
            program = folder / f"line_{block.line}.py"
            program.write_text("\n".join(block.lines) + "\n", encoding="utf-8")
            yield f"\\! python3 '{program}' && echo @@end {block.line}"


def judge(root: Path, name: str, output: str) -> Iterator[str]:
    page, blocks = chapter_of(root, name)
    printed: dict[int, list[str]] = {}
    ended: set[int] = set()
    current: list[str] = []
    for line in output.splitlines():
        if mark := re.match(r"@@(block|end) (\d+)$", line):
            if mark.group(1) == "end":
                ended.add(int(mark.group(2)))
            else:
                current = printed.setdefault(int(mark.group(2)), [])
        else:
            current.append(line)

    since_shown: list[str] = []
    for block in blocks:
        where = f"{page.path.relative_to(root)} line {block.line}"
        if block.is_run:
            got = printed.get(block.line, [])
            since_shown += got
            errors = ERROR.findall("\n".join(got))
            expected = block.expected_error
            if expected and expected not in errors:
                yield f"{where}: nothing failed with {expected}"
            yield from (f"{where}: failed with {error}" for error in errors if error != expected)
            if missing := first_missing(block.results, got):
                yield f"{where}: this was not returned, or not in this order: {missing}"
            if block.line not in ended:
                yield f"{where}: did not get to its end"
        elif block.language == "text":
            if missing := first_missing(block.lines, since_shown):
                yield f"{where}: this was not printed, or not in this order: {missing}"
            since_shown = []


def first_missing(shown: list[str], printed: list[str]) -> str:
    """The first line that a page shows and that was not printed after the one before it. The width of columns does not matter."""

    def plain(line: str) -> str:
        return re.sub(r"-{2,}", "--", " ".join(line.split()))

    def forms(line: str) -> tuple[str, str]:
        """Without the script that psql names before a message, and as it prints that by default, without the SQLSTATE."""
        message = re.sub(r"^psql:\S+: ", "", plain(line))
        return message, re.sub(r"^([A-Z]+: )[0-9A-Z]{5}: ", r"\1", message)

    rest = iter([forms(line) for line in printed])
    for line in shown:
        if plain(line) and not any(plain(line) in printed_as for printed_as in rest):
            return line.strip()
    return ""


def check_links(root: Path) -> Iterator[str]:
    others = [path for pattern in OTHER_PAGES for path in sorted(root.glob(pattern))]
    pages = {page.path.resolve(): page for page in [*manual(root), *map(read, others)]}
    for path, page in pages.items():
        where = path.relative_to(root.resolve())
        for line, to in page.links:
            if re.match(r"[a-z]+:", to):
                continue
            file, _, wanted = to.partition("#")
            target = (path.parent / file).resolve() if file else path
            if not target.exists():
                yield f"{where} line {line}: there is no {to}"
            elif wanted and target in pages and wanted not in pages[target].anchors:
                yield f"{where} line {line}: no heading has the anchor {to}"
    for page in manual(root):
        longest = LONGEST_FRONT_PAGE if page.name == "readme" else LONGEST_PAGE
        if page.length > longest:
            yield f"{page.path.relative_to(root)}: {page.length} lines, and {longest} are the limit"


def reasons(root: Path) -> set[str]:
    """The SQLSTATEs and reasons of the errors that the extension raises, from its sources."""
    found: set[str] = set()
    for path in (root / "src").rglob("*.rs"):
        text = path.read_text(encoding="utf-8").split("#[cfg(test)]")[0]
        found |= set(re.findall(r'Report::new\(\s*"([0-9A-Z]{5})"', text))
        found |= set(re.findall(r'\.reason\(\s*"(idempotency_\w+)"', text))
    for path in (root / "sql").glob("*/**/*.sql"):  # Omits the update scripts, which have removed functions too.
        text = path.read_text(encoding="utf-8")
        found |= set(re.findall(r"idempotency_raise\(\s*'([0-9A-Z]{5})'", text))
        found |= set(re.findall(r"ERRCODE = '([0-9A-Z]{5})'", text))
    return found


def check_reference(root: Path, catalog: Catalog) -> Iterator[str]:
    """Every object has its place, and its signature or its columns stand there as the catalog has them."""
    pages = [page for page in manual(root) if page.name.startswith("reference")]
    source = "\n".join(page.path.read_text(encoding="utf-8") for page in pages)
    indexed = INDEX_ROW.findall((root / "docs" / "reference.md").read_text(encoding="utf-8"))
    headings = " ".join(heading for page in pages for _, heading in page.headings)
    text = " ".join(re.sub(r"^```.*?^```$", "", source, flags=re.DOTALL | re.MULTILINE).split())
    named = set(re.findall(r"`([^`]+)`", text))
    for entry in catalog["entries"]:
        kind, name, parts, signature = entry["kind"], entry["name"], entry["parts"], entry["signature"]
        if kind in ("function", "view", "type"):
            if not re.search(rf"\b{name}\b", headings):
                yield f"no heading names the {kind} {name}"
        elif name not in named:
            yield f"no place for the {kind} {name}"
        if kind == "function" and name not in indexed:
            yield f"docs/reference.md does not list the function {name}"
        if signature and len(parts) <= MOST_ARGUMENTS:
            if signature not in text:
                yield f"not as the catalog has it: {signature}"
        else:
            yield from (f"no place for {part} of the {kind} {name}" for part in parts if part not in named)
    known = {entry["name"] for entry in catalog["entries"]} | set(catalog["others"])
    for page in pages:
        for line, heading in page.headings:
            gone = [word for word in re.findall(r"\b[a-z]+(?:_[a-z]+)+\b", heading) if word not in known]
            yield from (f"docs/{page.path.name} line {line}: the extension has no {word}" for word in gone)
    yield from (f"no place for {reason}" for reason in sorted(reasons(root)) if reason not in named)


def main(root: Path, command: str, *arguments: str) -> int:
    match command:
        case "chapters":
            print(*chapters(root), sep="\n")
        case "session":
            print(*session(root, arguments[0], Path(arguments[1])), sep="\n")
        case _:
            wrong = {
                "judge": lambda: judge(root, arguments[0], sys.stdin.read()),
                "links": lambda: check_links(root),
                "reference": lambda: check_reference(root, json.load(sys.stdin)),
            }[command]()
            found = list(wrong)
            print("\n".join(found), end="\n" if found else "")
            return 1 if found else 0
    return 0


if __name__ == "__main__":
    sys.exit(main(Path(sys.argv[1]), *sys.argv[2:]))
