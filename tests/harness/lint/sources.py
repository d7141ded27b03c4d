#!/usr/bin/env python3
"""What no compiler checks about the sources of the extension and of the crate: where things may be.

    sources.py ROOT [CHECK...]     all checks, or these; offenders are printed, one a line

unsafe     'unsafe' is written only below src/pg and src/store/heap.
boundary   A function of pg::unguarded is called only inside pg_guard_ffi_boundary, or in an 'unsafe fn' whose
           documentation says 'Called inside `pg_guard_ffi_boundary`'; one whose own says 'Raises no error', anywhere.
           The server also calls it safely through a function that is 'extern' and has no guard.
entries    The whole body of a function with pg_guard is one call of with_spare_block. Every 'extern' function is in
           the table of entry points in .github/ARCHITECTURE.md, which says whether it has a guard.
length     No file of src/ has more than 400 lines.
imports    No room imports one that is above it or on the same floor. Tests may. In the crate, lib.rs is the top floor,
           so its re-exports cannot hide an import.
cycles     The files of the crate import each other in no cycle. A re-export in a mod.rs is an import of that file.
paths      The access paths store/heap and store/spi do not name each other. store/heap does not name Store either,
           through which it could call the methods of store/spi without an import.
"""
import graphlib
import pathlib
import re
import sys
from collections.abc import Iterator

MOST_LINES = 400
UNSAFE_ROOMS = ("src/pg/", "src/store/heap/")
FOREIGN_NAMES = {"src/store/heap": {"spi", "Store"}, "src/store/spi": {"heap"}}
# Lowest first. src/lib.rs, which names them all, the list of SQL files, and tests stand outside.
ROOMS = (
    "limits value pg json error identity contract balance body record settings grant store once attempt request account message maintenance"
).split()
CRATE = "clients/rust/"
# The floors of each source tree, lowest first.
FLOORS = {
    "": [[room] for room in ROOMS],
    CRATE: [["database"], ["core"], ["http"], ["transaction", "attempt"], ["axum"], ["lib"]],
}


class Source:
    """A file, its text, and its code: comments and literals blanked out, nothing moved."""

    def __init__(self, root, path):
        self.root = root
        self.name = path.relative_to(root).as_posix()
        self.text = path.read_text(encoding="utf-8")
        self.code = blank(self.text)
        self.is_test = self.name.endswith("tests.rs") or "/tests/" in self.name
        self.tree, _, inside = self.name.partition("src/")
        parts = tuple(inside.removesuffix(".rs").split("/"))
        self.room = parts[0]
        self.module = parts[:-1] if parts[-1] == "mod" or parts == ("lib",) else parts

    def line(self, at):
        return self.text.count("\n", 0, at) + 1


# Comments (block comments nest no deeper than they are written here), raw strings, strings, characters.
LITERALS = re.compile(
    r"""//[^\n]*|/\*.*?\*/|\bb?c?r(?P<hash>\#*)".*?"(?P=hash)|b?c?"(?:\\.|[^"\\])*"|b?'(?:\\.[^']*|[^'\\\n])'""",
    re.DOTALL,
)


def blank(text):
    return LITERALS.sub(lambda found: re.sub(r"[^\n]", " ", found.group()), text)


def closing(code, at):
    """Where the bracket at this place is closed."""
    pairs = {"(": ")", "{": "}"}
    opened, closed, depth = code[at], pairs[code[at]], 0
    for place in range(at, len(code)):
        if code[place] == opened:
            depth += 1
        elif code[place] == closed:
            depth -= 1
            if depth == 0:
                return place
    return len(code)


def unsafe(sources):
    for source in sources:
        if not source.name.startswith(UNSAFE_ROOMS) and re.search(r"\bunsafe\b", source.code):
            yield f"unsafe {source.name}"


def boundary(sources):
    harmless = set()
    for source in sources:
        if source.name == "src/pg/unguarded.rs":
            harmless.update(re.findall(r"\b(?:const|static(?:\s+mut)?)\s+(\w+)", source.code))
            for found in re.finditer(r"\bfn\s+(\w+)", source.code):
                if "raises no error" in documentation(source, found.start()):
                    harmless.add(found[1])
    for source in sources:
        # Imported, a function would be called without the word that is looked for.
        for found in re.finditer(r"\bunguarded::(?:\{|\*)|\buse\s[^;]*\bunguarded::\w", source.code):
            yield f"boundary {source.name} line {source.line(found.start())} imports"
        behind = [*inside_boundaries(source.code), *documented(source)]
        behind += [body for _, is_guarded, body in entry_points(source) if not is_guarded]
        for found in re.finditer(r"\bunguarded::(\w+)", source.code):
            if found[1] not in harmless and not any(a < found.start() < b for a, b in behind):
                yield f"boundary {source.name} {found[1]}"


def inside_boundaries(code):
    for found in re.finditer(r"\bpg_guard_ffi_boundary\s*\(", code):
        yield found.end() - 1, closing(code, found.end() - 1)


def documented(source):
    """The bodies of the functions that are unsafe and say that they are called behind a boundary."""
    for found in re.finditer(r"\bunsafe\s+(?:extern\s+)?fn\s+\w+", source.code):
        if "called inside `pg_guard_ffi_boundary`" in documentation(source, found.start()):
            opened = source.code.find("{", found.end())
            yield opened, closing(source.code, opened)


def documentation(source, at):
    """What is said above an item, in one line of small letters."""
    words = []
    for line in reversed(source.text[: source.text.rfind("\n", 0, at) + 1].splitlines()):
        line = line.strip()
        if line.startswith("///"):
            words.append(line[3:].strip())
        elif not line.startswith("#["):
            break
    return " ".join(reversed(words)).lower()


def entry_points(source: Source) -> Iterator[tuple[str, bool, tuple[int, int]]]:
    """The functions that C can call: each one's name, whether it has a guard, and the position of its body."""
    definition = r"(?P<attributes>(?:#\[[^\]]*\]\s*)*)(?:pub\S*\s+)?(?:unsafe\s+)?extern\s+fn\s+(?P<name>\w+)"
    for found in re.finditer(definition, source.code):
        opened = source.code.find("{", found.end())
        yield found["name"], "pg_guard" in found["attributes"], (opened, closing(source.code, opened))


def entries(sources: list[Source]) -> Iterator[str]:
    page = (sources[0].root / ".github/ARCHITECTURE.md").read_text(encoding="utf-8")
    rows = re.findall(r"(?m)^\| (.*?) \| (Yes|No) \|", page)
    listed = {(name, guard == "Yes") for names, guard in rows for name in re.findall(r"`(\w+)`", names)}
    for source in sources:
        for name, is_guarded, (start, end) in [] if source.is_test else entry_points(source):
            if (name, is_guarded) not in listed:
                yield f"entries {source.name} {name} is not listed"
            body = source.code[start + 1 : end].strip().removesuffix(";")
            call = re.match(r"[$\w:]*\bwith_spare_block\(", body)
            if is_guarded and not (call and closing(body, call.end() - 1) == len(body) - 1):
                yield f"entries {source.name} {name} has code outside with_spare_block"


def length(sources):
    for source in sources:
        if source.text.count("\n") > MOST_LINES:
            yield f"length {source.name}"


def imports(sources):
    for source in sources:
        floor = {room: number for number, rooms in enumerate(FLOORS[source.tree]) for room in rooms}
        if source.is_test or source.room in ("lib", "sql", "bin", "server_tests"):
            continue
        if source.room not in floor:
            yield f"imports {source.name} is in no room"
            continue
        for path in imported(source):
            room = path[0] if path and path[0] in floor else "lib"
            if room != source.room and floor.get(room, -1) >= floor[source.room]:
                yield f"imports {source.name} {room}"


def cycles(sources: list[Source]) -> Iterator[str]:
    files = {source.module: source for source in sources if source.tree == CRATE}
    graph = {}
    for source in files.values():
        # A path belongs to the innermost module that it passes.
        passed = ([path[:end] for end in range(len(path) + 1) if path[:end] in files] for path in imported(source))
        graph[source.name] = sorted({files[modules[-1]].name for modules in passed if modules} - {source.name})
    try:
        graphlib.TopologicalSorter(graph).prepare()
    except graphlib.CycleError as error:
        yield "cycles " + " ".join(sorted(set(error.args[1])))


def imported(source: Source) -> Iterator[tuple[str, ...]]:
    """The paths that the code names within its own crate, from that crate's root."""
    code, module = without_tests(source.code), source.module
    known = {"crate": (), "self": module, "super": module[:-1]}
    known |= {name: (*module, name) for name in re.findall(r"\bmod\s+(\w+)\s*;", code)}
    uses = [leaf for tree in re.findall(r"\buse\s+([^;]*);", code) for leaf in leaves(tree)]
    elsewhere = re.findall(r"(?<![\w:])\w+(?:::\w+)+", re.sub(r"\buse\s[^;]*;|\bpub\([^)]*\)", "", code))
    for written, name in [*uses, *((path, "") for path in elsewhere)]:
        first, *rest = written.split("::")
        if first in known:
            path = known[first]
            for word in rest:
                path = path[:-1] if word == "super" and path else (*path, word)
            known[name] = path  # A later path can begin with the imported name.
            yield path


def leaves(tree: str) -> Iterator[tuple[str, str]]:
    """The paths of a use declaration, each with the name that it binds."""
    group = re.compile(r"((?:\w+::)*)\{([^{}]*)\}")
    while group.search(tree):
        tree = group.sub(lambda found: ",".join(found[1] + it for it in re.findall(r"[^,\s][^,]*", found[2])), tree)
    for leaf in filter(None, map(str.split, tree.split(","))):
        path = leaf[0].removesuffix("::self")
        yield path, leaf[2] if len(leaf) > 2 else path.rpartition("::")[2]


def without_tests(code):
    for found in reversed(list(re.finditer(r"#\[cfg\((?:test|any\(test[^\]]*)\)\]\s*(?:#\[[^\]]*\]\s*)*(?:pub\s+)?mod\s+\w+\s*\{", code))):
        code = code[: found.start()] + code[closing(code, found.end() - 1) + 1 :]
    return code


def paths(sources):
    for source in sources:
        for module, names in FOREIGN_NAMES.items():
            if source.name.startswith((f"{module}/", f"{module}.rs")) and not source.is_test:
                for name in set(re.findall(r"\w+", without_tests(source.code))) & names:
                    yield f"paths {source.name} {name}"


CHECKS = {check.__name__: check for check in (unsafe, boundary, entries, length, imports, cycles, paths)}


def main(root, *wanted):
    root = pathlib.Path(root)
    sources = [Source(root, path) for tree in FLOORS for path in sorted((root / tree / "src").rglob("*.rs"))]
    if not sources:
        sys.exit(f"no sources in {root}/src")
    found = [line for name in wanted or CHECKS for line in sorted(set(CHECKS[name](sources)))]
    for line in found:
        print(line)
    sys.exit(1 if found else 0)


main(*sys.argv[1:])
