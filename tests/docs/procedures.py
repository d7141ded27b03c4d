"""Runs the manual's procedures from their pages, so that a test cannot take a step that a reader would not."""

from pathlib import Path

from docs.pages import OTHER_PAGES, read
from harness.shell import ROOT, Shell


def example_pages() -> list[Path]:
    return [path for pattern in OTHER_PAGES if pattern.startswith("examples/") for path in ROOT.glob(pattern)]


def steps(page: str, heading: str) -> list[str]:
    """Returns the code blocks between a heading of docs/PAGE.md and the next heading."""
    parsed = read(ROOT / f"docs/{page}.md")
    [start] = [line for line, text in parsed.headings if text == heading]
    end = min((line for line, _ in parsed.headings if line > start), default=parsed.length)
    blocks = [block for chapter in parsed.chapters.values() for block in chapter if start < block.line < end]
    return ["\n".join(block.lines) for block in blocks]


def prose(page: str) -> str:
    """Returns a page as one line, in which to search for a step that a sentence describes."""
    return " ".join((ROOT / f"docs/{page}.md").read_text().split())


def follow(sh: Shell, commands: str, **env: object) -> str:
    """Runs shell commands with the server's client programs."""
    return sh.run(f"PATH=$CLIENT_BIN:$PATH\n{commands}", **env)


def query(sh: Shell, script: str, **env: object) -> str:
    """Runs a psql script, which must succeed, and returns its results and messages."""
    return sh.run('sql <<<"$1"', script, **env)
