#!/usr/bin/env python3
"""Turns the sh blocks of docs/quick-start.md into scripts for bash's standard input, and checks their output.

    quick_start.py packages      the block marked run=as-root
    quick_start.py debian        all other blocks, including the one marked run=opens-shell, which starts a server
    quick_start.py own-server    the unmarked blocks, for the server that the PG* variables name
    quick_start.py check         compares the output of debian or own-server, on standard input, with the page

Each line of a text block must have been printed by the preceding sh block, in the same order.
"""

import re
import sys
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

from pages import Block, first_missing, read

PAGE = Path(__file__).resolve().parents[2] / "docs" / "quick-start.md"
AS_ROOT, OPENS_SHELL = "run=as-root", "run=opens-shell"
MARKS = {"packages": {AS_ROOT}, "debian": {"", OPENS_SHELL}, "own-server": {""}}

# The page's port may belong to another program. These variables make Flask and curl use a private Unix socket instead.
PRIVATE_SOCKET = """
CURL_HOME=$(mktemp -d)
export CURL_HOME FLASK_RUN_HOST=unix://$CURL_HOME/socket
printf '%s\\n' "unix-socket = $CURL_HOME/socket" 'noproxy = *' silent show-error >"$CURL_HOME/.curlrc"
"""
STOP_ON_ERROR = """
set -e
trap 'kill $(jobs -p) 2>/dev/null || true; wait' EXIT
"""
# A reader waits for Flask's message. kill -0 fails if Flask has exited.
WAIT_FOR_FLASK = """
until curl -o /dev/null 127.0.0.1:5000 2>/dev/null </dev/null; do kill -0 $!; sleep 0.1; done
"""


def script(blocks: list[Block], marks: set[str]) -> Iterator[str]:
    yield STOP_ON_ERROR + PRIVATE_SOCKET
    for block in blocks:
        if block.language != "sh" or block.options not in marks:
            continue
        yield f"echo @@block {block.line}"
        if block.options == OPENS_SHELL:
            # The new shell reads the rest of the script, as it would read the terminal.
            yield from [*block.lines, STOP_ON_ERROR]
        else:
            yield from ["{", *block.lines, "} </dev/null"]
        if block.lines[-1].endswith("&"):
            yield WAIT_FOR_FLASK


def check(blocks: list[Block], output: str) -> Iterator[str]:
    parts = re.split(r"@@block (\d+)\n", output)
    printed = {int(line): text.splitlines() for line, text in zip(parts[1::2], parts[2::2], strict=True)}
    for block in blocks:
        if block.language != "text" and block.line not in printed and block.options not in (AS_ROOT, OPENS_SHELL):
            yield f"line {block.line}: the block did not run"
    for command, shown in pairwise(blocks):
        if shown.language == "text" and (missing := first_missing(shown.lines, printed.get(command.line, []))):
            yield f"line {shown.line}: not printed, or not in this order: {missing}"


def main(command: str) -> int:
    blocks = [block for chapter in read(PAGE).chapters.values() for block in chapter]
    if command != "check":
        print(*script(blocks, MARKS[command]), sep="\n")
        return 0
    problems = [f"{PAGE.name} {problem}" for problem in check(blocks, sys.stdin.read())]
    print("\n".join(problems) or "The output matches the page.")
    return 1 if problems else 0


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
