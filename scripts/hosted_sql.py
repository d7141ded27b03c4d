#!/usr/bin/env python3
"""Generate sql/hosted/idempotency.sql, the SQL edition, from sql/hosted/src.

Every statement of the source files is included. An object that they name as @extschema@.NAME
without defining it is taken from the extension's SQL files, with its dependencies.
"""

import argparse
import re
import sys
from collections import defaultdict
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
SOURCES = ROOT / "sql/hosted/src"
INSTALLER = SOURCES / "install.sql"
OUTPUT = ROOT / "sql/hosted/idempotency.sql"

# Objects of the extension to include although no source file names them. The tables come first,
# in the order in which they are purged.
SHARED = """
    idempotency_record request_result processed_message accepted_message
    define_operation alter_operation configure_operation drop_operation idempotency_is_expired
    idempotency_operations idempotency_keys idempotency_attention idempotency_purge_progress
""".split()

# A plan that was cached while a table was empty would keep scanning it, hence enable_seqscan.
# Before PostgreSQL 18 that setting inflates the cost of unavoidable scans, which triggers JIT.
AS_OWNER = "SECURITY DEFINER SET search_path FROM CURRENT SET enable_seqscan = off SET jit = off"
# Shared functions look up their schema in pg_extension.
EXTENSION_ROW = (
    "(SELECT 'idempotency' AS extname, '@extschema@'::pg_catalog.regnamespace AS extnamespace)"
)

TOKEN = re.compile(
    r"--[^\n]*|'[^']*'|\"[^\"]*\"|(\$\w*\$).*?\1|^BEGIN ATOMIC$.*?^END(?=;)|;",
    re.DOTALL | re.MULTILINE,
)
HEAD = re.compile(
    r"(?:CREATE|ALTER) (FUNCTION|PROCEDURE|TABLE|TYPE|VIEW) @extschema@\.(\w+)"
    r"|CREATE (?:UNIQUE |CONSTRAINT )?(INDEX|TRIGGER) (\w+)\s.*?\bON @extschema@\.(\w+)",
    re.DOTALL,
)


@dataclass(frozen=True)
class Statement:
    """A statement that creates or alters one object."""

    subject: str  # The object's name; for an index or trigger, the table's.
    identity: str  # The object as DROP names it, such as "FUNCTION f(text)".
    text: str


def split(script: str) -> Iterator[str]:
    """Yield the statements of a script, without comment lines and psql commands."""
    script = re.sub(r"^(\s*--|\\).*\n", "", script, flags=re.MULTILINE)
    start = 0
    for token in TOKEN.finditer(script):
        if token[0] == ";":
            yield script[start : token.start()].strip()
            start = token.end()


def argument_types(text: str) -> str:
    """Return the input types of a CREATE FUNCTION statement whose parameters all have names."""
    text = re.sub(r"'[^']*'|@extschema@\.", "", text)
    parameters = [part.split() for part in text[text.index("(") + 1 : text.index(")")].split(",")]
    return ", ".join(words[1] for words in parameters if words and words[0] != "OUT")


def parse(text: str) -> Statement | None:
    """Return None for a statement that defines nothing, such as COMMENT or SELECT."""
    head = HEAD.match(text)
    if not head:
        return None
    kind, name, subject = head[1] or head[3], head[2] or head[4], head[2] or head[5]
    if enabled := re.fullmatch(r"ALTER TABLE \S+ ENABLE \w+ TRIGGER (\w+)", text):
        kind, name = "TRIGGER", enabled[1]
    if kind == "TRIGGER":
        name += f" ON {subject}"
    elif kind in ("FUNCTION", "PROCEDURE"):
        name += f"({argument_types(text)})"
    return Statement(subject, f"{kind} {name}", text)


def read(paths: Iterable[Path]) -> Iterator[str]:
    """Yield the statements of several files."""
    for path in sorted(paths):
        yield from split(path.read_text(encoding="utf-8"))


def own_statements() -> Iterator[Statement]:
    """Yield the statements of the SQL edition's source files."""
    for text in read(set(SOURCES.glob("*.sql")) - {INSTALLER}):
        yield parse(text) or sys.exit(f"not a definition: {text[:80]}")


def shared_statements() -> Iterator[Statement]:
    """Yield the extension's definitions that work without its library."""
    paths = [*ROOT.glob("sql/*.sql"), *ROOT.glob("sql/maintenance/*.sql")]
    for text in read(path for path in paths if "--" not in path.name):
        statement = parse(re.sub(r"(pg_catalog\.)?pg_extension\b", EXTENSION_ROW, text))
        # The triggers on operation_contract invalidate the library's cache.
        if statement and "MODULE_PATHNAME" not in text:
            if not statement.identity.endswith(" ON operation_contract"):
                yield statement


def select() -> list[Statement]:
    """Return the statements to install, each after the objects that it names."""
    own = list(own_statements())
    overridden = {s.subject for s in own if not s.identity.startswith("TRIGGER")}
    by_subject: defaultdict[str, list[Statement]] = defaultdict(list)
    for statement in [*(s for s in shared_statements() if s.subject not in overridden), *own]:
        by_subject[statement.subject].append(statement)
    selected: list[Statement] = []
    # Constraints, indexes and triggers come last, since their functions may name the table.
    additions: list[Statement] = []
    visited: set[str] = set()

    def visit(subject: str) -> None:
        if subject not in visited:
            visited.add(subject)
            for statement in by_subject[subject]:
                if re.match(r"CREATE \w+ @extschema@", statement.text):
                    add(statement)
                else:
                    additions.append(statement)

    def add(statement: Statement) -> None:
        for name in re.findall(r"(?:@extschema@|\{schema\}|%(?:1\$)?s)\.(\w+)", statement.text):
            if name not in by_subject:
                sys.exit(f"{statement.identity} needs {name}: define it in {SOURCES}")
            visit(name)
        selected.append(statement)

    for subject in [*SHARED, *(statement.subject for statement in own)]:
        visit(subject)
    while additions:
        add(additions.pop(0))
    return selected


def escape(text: str) -> str:
    """Replace the characters that drivers read as parameters; install.sql restores them."""
    text = text.replace("%", "@percent@").replace("?", "@question@")
    return re.sub(r"(?<![:\w]):(?=[\w$])", "@colon@", text)


def generate() -> str:
    """Return the text of the installable file."""
    manifest = (ROOT / "Cargo.toml").read_text(encoding="utf-8")
    version = re.findall(r'^version = "(.*)"', manifest, re.MULTILINE)[0]
    definitions = ",\n\n".join(
        f"['{s.identity}', $definition$\n{escape(s.text)}\n$definition$]" for s in select()
    )
    script = INSTALLER.read_text(encoding="utf-8").replace("@definitions@", definitions)
    script = script.replace("@as_owner@", AS_OWNER).replace("@version@", version)
    if escape(script) != script or not script.isascii():
        sys.exit("the file must be ASCII, and install.sql must not contain %, ? or :name")
    return "-- Generated by scripts/hosted_sql.py from sql/hosted/src. Do not edit.\n--\n" + script


def main() -> None:
    """Write the file, or check that it is current."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--check", action="store_true", help="fail if the file is out of date")
    if not parser.parse_args().check:
        OUTPUT.write_text(generate(), encoding="ascii")
    elif OUTPUT.read_text(encoding="ascii") != generate():
        sys.exit(f"{OUTPUT} is out of date: run scripts/hosted_sql.py")


if __name__ == "__main__":
    main()
