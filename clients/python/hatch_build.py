"""Adds the SQL edition and the license from the repository, so that no copy has to be committed."""

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class RepositoryFiles(BuildHookInterface):  # type: ignore[type-arg]
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        if (root / "PKG-INFO").exists():  # An unpacked source distribution already contains them.
            return
        package = "src/pg_idempotency" if self.target_name == "sdist" else "pg_idempotency"
        for name in ("sql/hosted/idempotency.sql", "LICENSE"):
            source = root.parents[1] / name
            build_data["force_include"][str(source)] = f"{package}/{source.name}"
