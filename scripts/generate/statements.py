"""Read the project's SQL files as statements, and identify the object that each one defines."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent.parent

QUOTED = r"'[^']*'|\"[^\"]*\"|(\$\w*\$).*?\1"
TOKEN = re.compile(rf"--[^\n]*|{QUOTED}|^BEGIN ATOMIC$.*?^END(?=;)|;", re.DOTALL | re.MULTILINE)
HEAD = re.compile(
    r"(?:CREATE|ALTER|DROP) (FUNCTION|PROCEDURE|TABLE|TYPE|VIEW) @extschema@\.(\w+)"
    r"|CREATE (?:UNIQUE |CONSTRAINT )?(INDEX|TRIGGER) (\w+)\s.*?\bON @extschema@\.(\w+)",
    re.DOTALL,
)


class SourceError(Exception):
    """The sources cannot be turned into a derived file. The message says what to change."""


@dataclass(frozen=True)
class Statement:
    """A statement that creates, alters or drops one object."""

    subject: str  # The object's name; for an index or trigger, the table's.
    identity: str  # The object as DROP names it, such as "FUNCTION f(text)".
    text: str


def current_version(root: Path) -> str:
    """Return the version in Cargo.toml."""
    manifest = (root / "Cargo.toml").read_text(encoding="utf-8")
    return str(re.findall(r'^version = "(.*)"', manifest, re.MULTILINE)[0])


def last_release(root: Path) -> str:
    """Return the newest frozen version before the current one, whose fixtures may already be in place."""
    versions = {path.parent.name for path in root.glob("tests/upgrade/*/idempotency--*.sql")} - {current_version(root)}
    return max(versions, key=lambda version: [int(part) for part in version.split(".")])


def install_files(root: Path) -> list[str]:
    """Return the paths of the install script's files, in order."""
    return (root / "sql/install_order.txt").read_text(encoding="utf-8").split()


def install_script(root: Path) -> str:
    """Return the extension's install script."""
    return "".join((root / name).read_text(encoding="utf-8") for name in install_files(root))


def split(script: str) -> Iterator[str]:
    """Yield the statements of a script, without psql commands and the comments between statements."""
    script = re.sub(r"^\\.*\n", "", script, flags=re.MULTILINE)
    start = 0
    for token in TOKEN.finditer(script):
        if token[0] == ";":
            yield re.sub(r"\A(\s*--.*\n)*", "", script[start : token.start()]).strip()
            start = token.end()


def without_comments(script: str) -> str:
    """Remove comment lines, including those in function bodies."""
    return re.sub(r"^\s*--.*\n", "", script, flags=re.MULTILINE)


@cache
def tokens(text: str) -> tuple[str, ...]:
    """Return the tokens of a statement, so that layout and comments outside quotes do not count as differences."""
    result: list[str] = []
    for token in re.finditer(rf"--[^\n]*|{QUOTED}|@extschema@\.|\w+|[-+*/<>=~!#%^&|?]+|\S", text, re.DOTALL):
        if token[0].startswith("'") and result and result[-1].startswith("'"):
            # Adjacent constants contain a doubled quote; separated by a line break, they are concatenated.
            doubled = text[token.start() - 1] == "'"
            result[-1] = result[-1] + token[0] if doubled else result[-1][:-1] + token[0][1:]
        elif not token[0].startswith("--"):
            result.append(token[0])
    return tuple(result)


def argument_types(text: str) -> str:
    """Return the input types of a routine. In CREATE, every parameter must have a name; elsewhere, none may."""
    parameters: list[list[str]] = [[]]
    depth = 0
    for token in tokens(text[text.index("(") :]):
        depth += (token == "(") - (token == ")")
        if depth == 0:
            break
        if token == "," and depth == 1:
            parameters.append([])
        elif token in ("[", "]") and parameters[-1]:
            parameters[-1][-1] += token
        elif token not in ("(", "@extschema@.", "INOUT", "VARIADIC"):
            parameters[-1].append(token)
    position = 0 if text.startswith(("DROP", "COMMENT")) else 1
    return ", ".join(words[position] for words in parameters if words and words[0] != "OUT")


@cache
def parse(text: str) -> Statement | None:
    """Return None for a statement that defines nothing, such as COMMENT or SELECT."""
    head = HEAD.match(text)
    if not head:
        return None
    kind, name, subject = head[1] or head[3], head[2] or head[4], head[2] or head[5]
    if enabled := re.fullmatch(r"ALTER TABLE \S+\s+ENABLE \w+ TRIGGER (\w+)", text):
        kind, name = "TRIGGER", enabled[1]
    if kind == "TRIGGER":
        name += f" ON {subject}"
    elif kind in ("FUNCTION", "PROCEDURE"):
        name += f"({argument_types(text)})"
    return Statement(subject, f"{kind} {name}", text)
