"""Checks that the manifests have a tag's version, and writes the repository's URL into them.

    metadata.py TAG REPOSITORY_URL

Run it in the root of a disposable copy. The committed manifests have no URL, which only the release workflow knows.
"""

import json
import re
import sys
import tomllib
from pathlib import Path
from typing import Any

PYTHON, RUST = Path("clients/python/pyproject.toml"), Path("clients/rust/Cargo.toml")
TYPESCRIPT, PGXN = Path("clients/typescript/package.json"), Path("META.json")


def read(path: Path) -> dict[str, Any]:
    """Returns the part of a manifest that has the version."""
    text = path.read_text(encoding="utf-8")
    manifest: dict[str, Any] = json.loads(text) if path.suffix == ".json" else tomllib.loads(text)
    table: dict[str, Any] = manifest.get("package") or manifest.get("project") or manifest
    return table


def add_to_toml(path: Path, table: str, line: str) -> None:
    text = path.read_text(encoding="utf-8")
    path.write_text(text.replace(f"[{table}]\n", f"[{table}]\n{line}\n", 1), encoding="utf-8")


def add_to_json(path: Path, **members: object) -> None:
    path.write_text(json.dumps(read(path) | members, indent=2) + "\n", encoding="utf-8")


def main(tag: str, url: str) -> None:
    if not re.fullmatch(r"https://[\w.:/-]+", url):
        sys.exit(f"error: '{url}' is not a repository's URL; pass https://HOST/OWNER/NAME")
    for path in (Path("Cargo.toml"), PYTHON, TYPESCRIPT, RUST, PGXN):
        if tag != f"v{read(path)['version']}":
            sys.exit(f"error: the tag is {tag}, but {path} has version {read(path)['version']}")
    add_to_toml(PYTHON, "project", f'urls = {{ Repository = "{url}", Issues = "{url}/issues" }}')
    add_to_toml(RUST, "package", f'repository = "{url}"')
    # npm rejects a provenance statement whose repository differs from this one.
    add_to_json(TYPESCRIPT, repository={"type": "git", "url": f"git+{url}.git", "directory": str(TYPESCRIPT.parent)})
    repository = {"type": "git", "url": f"{url}.git", "web": url}
    add_to_json(PGXN, resources={"repository": repository, "bugtracker": {"web": f"{url}/issues"}})


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    main(*sys.argv[1:])
