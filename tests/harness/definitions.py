"""Reads the sources of the errors and the limits."""

import tomllib

from harness.shell import ROOT


def read_conditions() -> list[dict]:
    return [row for path in ROOT.glob("sql/errors/*.toml") for row in tomllib.loads(path.read_text())["condition"]]


def read_limits() -> dict[str, dict]:
    return tomllib.loads((ROOT / "sql/limits.toml").read_text())
