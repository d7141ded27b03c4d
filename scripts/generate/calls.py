"""Find calls of the extension's functions that another role's overload could capture.

A role that can create objects in the extension's schema can overload any function there. The server always prefers
an overload whose parameters equal the argument types, and an uncast literal has type unknown, not text. So each call
must pass every argument, with the declared type. This module checks what the text of a call shows, in dynamic SQL
too. The tests that use tests/upgrade/lib/look_alikes.sql check the other arguments.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from statements import SourceError, argument_types, install_script, parse, split

# Dynamic SQL gets the schema from format() or from Rust. There, a public function is advice for the user to run.
CALL = re.compile(
    r"(?<!FUNCTION )(?<!PROCEDURE )(?<!')@extschema@\.(\w+)\("
    r"|(?:\{\w*\}|%(?:\d\$)?[sI])\.(idempotency_\w+)\("
)
ARGUMENT_TOKEN = re.compile(r"--[^\n]*|'[^']*'|(\$\w*\$).*?\1|[][(),]", re.DOTALL)
UNTYPED = re.compile(r"(\w+ => )?(NULL|%(\d\$)?L|(E?'[^']*'\s*)+|''[^']*''|(\$\w*\$).*\5)", re.DOTALL)


@dataclass(frozen=True)
class Call:
    """A call in a source text."""

    name: str
    is_dynamic: bool
    arguments: list[tuple[int, int]]  # The start and end of each argument in the text.


def items(text: str, start: int) -> Iterator[tuple[int, int]]:
    """Yield the start and end of each item of the list that begins at `start`, after an opening parenthesis."""
    depth = 1
    for token in ARGUMENT_TOKEN.finditer(text, start):
        depth += (token[0] in "([") - (token[0] in ")]")
        if depth == 0 or (depth == 1 and token[0] == ","):
            if text[start : token.start()].strip():
                yield start, token.start()
            start = token.end()
        if depth == 0:
            return


def calls(text: str) -> Iterator[Call]:
    """Yield the calls of schema-qualified functions."""
    for call in CALL.finditer(text):
        yield Call(call[1] or call[2], not call[1], list(items(text, call.end())))


def signatures(script: str) -> dict[str, set[tuple[str, ...]]]:
    """Return the parameter types of the routines that a script creates, by name."""
    result: dict[str, set[tuple[str, ...]]] = {}
    for text in split(script):
        if text.startswith(("CREATE FUNCTION ", "CREATE PROCEDURE ")) and (statement := parse(text)):
            result.setdefault(statement.subject, set()).add(tuple(re.findall(r"[^, ]+", argument_types(text))))
    return result


def problems(text: str, declared: dict[str, set[tuple[str, ...]]], with_dynamic: bool) -> Iterator[str]:
    """Describe each call in the text that is not exact."""
    # Joins a string constant that continues on the next line.
    text = re.sub(r"'\s*\n\s*'", "", text)
    for call in calls(text):
        if call.name not in declared or (call.is_dynamic and not with_dynamic):
            continue
        matching = [types for types in declared[call.name] if len(types) == len(call.arguments)]
        if not matching:
            yield f"{call.name}() must be called with all its arguments"
        elif any(name.startswith("any") for types in matching for name in types):
            yield f"{call.name}() is polymorphic, so no call can match it exactly"
        for number, (start, end) in enumerate(call.arguments, 1):
            if UNTYPED.fullmatch(re.sub(r"\A(\s*--.*\n)+", "", text[start:end]).strip()):
                yield f"argument {number} of {call.name}() needs a cast: {text[start:end].strip()[:40]}"


def check(root: Path, released_updates: list[Path]) -> None:
    """Raise SourceError if the extension's sources or the given update scripts have a call that is not exact.

    The dynamic SQL of a released script is not checked, because the later scripts replace its functions.
    """
    declared = signatures(install_script(root))
    sources = [
        path
        for path in sorted([*root.glob("sql/**/*.sql"), *root.glob("src/**/*.rs")])
        if not re.search(r"^sql/(hosted/|idempotency--)|tests\.rs$", path.relative_to(root).as_posix())
    ]
    found = [
        f"\n{path.relative_to(root)}: {problem}"
        for path in [*sources, *released_updates]
        for problem in problems(path.read_text(encoding="utf-8"), declared, path in sources)
    ]
    if found:
        raise SourceError(f"another role's overload could capture these calls:{''.join(found)}")
