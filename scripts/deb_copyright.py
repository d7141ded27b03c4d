#!/usr/bin/env python3
"""Prints the Debian copyright file of a package that is built for one version of PostgreSQL.

    scripts/deb_copyright.py 18

The library has its crates linked into it, so their notices and licences go with it. They are read from the crates'
own files; a licence whose text is not found ends the script with an error.
"""

import json
import re
import subprocess
import sys
from pathlib import Path
from typing import Any

ROOT = Path(__file__).resolve().parent.parent
# Debian's names, where they differ from those of SPDX.
DEBIAN = {"MIT": "Expat"}
HEADER = """\
Format: https://www.debian.org/doc/packaging-manuals/copyright-format/1.0/
Upstream-Name: idempotency
Comment: The crates below are statically linked into the library. They are not part of the source tree:
 'cargo vendor --versioned-dirs' downloads them into the directories named here."""


def linked_crates(major: str) -> list[dict[str, Any]]:
    """What the library is linked from: what it needs when it runs, without the macros that ran when it was built."""
    host = re.search(r"host: (\S+)", run("rustc", "--version", "--verbose"))
    assert host
    metadata = json.loads(run("cargo", "metadata", "--format-version=1", "--locked", "--no-default-features",
                              f"--features=pg{major}", f"--filter-platform={host[1]}"))
    packages = {package["id"]: package for package in metadata["packages"]}
    needs = {node["id"]: [dep["pkg"] for dep in node["deps"] if any(kind["kind"] is None for kind in dep["dep_kinds"])]
             for node in metadata["resolve"]["nodes"]}
    root = metadata["resolve"]["root"]
    found, ahead = {root}, [root]
    while ahead:
        for need in needs[ahead.pop()]:
            is_macro = any("proc-macro" in target["kind"] for target in packages[need]["targets"])
            if need not in found and not is_macro:
                found.add(need)
                ahead.append(need)
    return sorted((packages[id] for id in found - {root}), key=lambda package: (package["name"], package["version"]))


def run(*command: str) -> str:
    return subprocess.run(command, cwd=ROOT, check=True, stdout=subprocess.PIPE, text=True).stdout


def licence_files(crate: dict[str, Any]) -> dict[str, str]:
    folder = Path(crate["manifest_path"]).parent
    return {path.name.upper(): path.read_text(errors="replace") for path in sorted(folder.iterdir())
            if path.is_file() and re.match(r"(?i)(un)?licen[sc]e|copy|notice", path.name)}


def notices(crate: dict[str, Any]) -> list[str]:
    """The lines that name who holds the copyright; else who wrote the crate, as far as it says."""
    main_file = next(Path(target["src_path"]) for target in crate["targets"] if "lib" in "".join(target["kind"]))
    texts = [*licence_files(crate).values(), "".join(main_file.read_text().splitlines(keepends=True)[:20])]
    # Not the sample of the Apache licence, 'Copyright [yyyy] [name of copyright owner]'.
    held = re.findall(r"(?:Portions )?Copyright (?:\(c\)|©|\d{4}).*", "\n".join(texts), re.IGNORECASE)
    if not any(re.search(r"[a-z]{3}", re.sub(r"(?i)copyright", "", line)) for line in held):
        held += crate["authors"] or [f"The authors of {crate['name']}"]
    return list(dict.fromkeys(held))


def standalone(licence: str, crates: list[dict[str, Any]]) -> str:
    """The text of a licence, or where every Debian has it."""
    if licence == "MIT":
        return (ROOT / "LICENSE").read_text().split("\n\n", 2)[2]
    common = Path("/usr/share/common-licenses", licence)
    if licence == "Apache-2.0":
        return f"On Debian systems the whole text is in {common}."
    for crate in crates:
        if licence in words(crate["license"] or ""):
            files = licence_files(crate)
            named = [text for name, text in files.items() if licence.split("-")[0].upper() in name]
            if named or len(files) == 1:
                return (named or list(files.values()))[0]
    sys.exit(f"error: no crate has the text of the licence {licence}")


def words(expression: str) -> list[str]:
    return [word for word in re.findall(r"[\w.+-]+", expression) if word not in ("OR", "AND", "WITH")]


def synopsis(expression: str) -> str:
    """An expression of SPDX in Debian's words, which has a comma for brackets."""
    expression = expression.replace("/", " OR ").replace(") AND", ", AND").replace("(", "").replace(")", "")
    return re.sub(r"[\w.+-]+", lambda word: {"OR": "or", "AND": "and"}.get(word[0], DEBIAN.get(word[0], word[0])),
                  expression)


def paragraph(files: str, held: list[str], licence: str) -> str:
    return "\n".join([f"Files: {files}", "Copyright: " + "\n ".join(held), f"License: {synopsis(licence)}"])


def main(major: str) -> None:
    crates = linked_crates(major)
    without = [crate["name"] for crate in crates if not crate["license"]]
    if without:
        sys.exit(f"error: these crates name no licence: {', '.join(without)}")
    paragraphs = [HEADER, paragraph("*", [(ROOT / "LICENSE").read_text().split("\n\n", 2)[1]], "MIT")]
    paragraphs += [paragraph(f"vendor/{crate['name']}-{crate['version']}/*", notices(crate), crate["license"])
                   for crate in crates]
    # Rust's standard library is in every program of its own.
    paragraphs.append(paragraph("vendor/std/*", ["The Rust Project contributors"], "MIT OR Apache-2.0"))
    used = sorted({word for crate in crates for word in words(crate["license"])} | {"MIT", "Apache-2.0"})
    for licence in used:
        text = "\n".join(f" {line.rstrip()}" if line.strip() else " ." for line in
                         standalone(licence, crates).strip("\n").splitlines())
        paragraphs.append(f"License: {DEBIAN.get(licence, licence)}\n{text}")
    print("\n\n".join(paragraphs))


if __name__ == "__main__":
    main(sys.argv[1])
