"""Adds the SQL edition, the license and the manual from the repository, so that no copy has to be committed.

clients/typescript/copy-manual.js copies the manual by the same rules, and explains them.
"""

import posixpath
import re
import shutil
import subprocess
import warnings
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

SOURCES = "docs", "examples", "CHANGELOG.md"
COPIED_FILE = re.compile(r".*\.(ini|json|md|mjs|py|rs|sql|svg|toml|ts|txt|yml)")
SKIPPED = re.compile(r"\..*|dist|node_modules|package-lock\.json|site-packages|target")
CODE_OR_LINK = re.compile(
    r"(?ms)^ *(`{3,}).*?^ *\1 *$|`[^`\n]*`|\[(?P<text>(?:[^\[\]]|\[[^\]]*\])*)\]\((?P<path>[^)\s#:]+)(?:#[^)\s]*)?\)"
)


def files_in(path: Path) -> Iterator[Path]:
    if SKIPPED.fullmatch(path.name) or path.is_symlink():
        return
    if path.is_dir():
        for child in path.iterdir():
            yield from files_in(child)
    elif path.exists() and COPIED_FILE.fullmatch(path.name):
        yield path


def sources_in(repository: Path) -> Sequence[str]:
    if (repository / ".git").exists():
        with suppress(OSError):  # Git is not installed.
            command = ["git", "ls-files", "-z", "--", *SOURCES]
            if listed := subprocess.run(command, cwd=repository, capture_output=True, encoding="utf-8").stdout:
                return listed.split("\0")[:-1]
        warnings.warn(
            f"git ls-files failed in {repository}, "
            "so the package will also contain untracked files of docs and examples",
            stacklevel=1,
        )
    return SOURCES


def without_outside_links(name: Path, page: str) -> str:
    def replace(match: re.Match[str]) -> str:
        if not match["path"]:
            return match[0]
        target = posixpath.normpath(f"{name.parent.as_posix()}/{match['path']}")
        return match[0] if target.split("/")[0] in SOURCES else f"{match['text']} (`{target}` in the repository)"

    return CODE_OR_LINK.sub(replace, page)


def copy_manual(repository: Path, destination: Path) -> None:
    for path in (path for source in sources_in(repository) for path in files_in(repository / source)):
        name, content = path.relative_to(repository), path.read_bytes()
        if name.suffix == ".md":
            content = without_outside_links(name, content.decode()).encode()
        (destination / name).parent.mkdir(parents=True, exist_ok=True)
        (destination / name).write_bytes(content)


class RepositoryFiles(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        self.copies = TemporaryDirectory()
        root, copies = Path(self.root), Path(self.copies.name)
        if (root / "PKG-INFO").exists():  # An unpacked source distribution already contains them.
            return
        repository = root.parents[1]
        for path in repository / "sql/hosted/idempotency.sql", repository / "LICENSE", root / "README.md":
            shutil.copyfile(path, copies / path.name)
        if not (repository / "docs").exists():
            self.app.display_warning(f"{repository} has no folder docs, so the package will lack the manual")
        copy_manual(repository, copies)
        package = "src/pg_idempotency" if self.target_name == "sdist" else "pg_idempotency"
        build_data["force_include"][str(copies)] = package

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        self.copies.cleanup()
