"""Each version in the changelog starts with its security notices and upgrade steps, and keeps them."""

import re

import pytest
from harness.shell import ROOT

pytestmark = pytest.mark.docs

SECTIONS = ["Security", "Upgrade steps", "Changes"]
# A list item or a table row. scripts/freeze.sh counts the same lines.
ENTRY = re.compile(r"(?m)^(?:-|\||\d+\.) ")


def split(text: str, heading: str) -> dict[str, str]:
    parts = re.split(f"(?m)^{heading}$", text)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


VERSIONS = {
    version: split(text, "### (.*)")
    for version, text in split((ROOT / "CHANGELOG.md").read_text(), r"## ([\d.]+).*").items()
}


def test_sections() -> None:
    for version, sections in VERSIONS.items():
        assert list(sections) == [name for name in SECTIONS if name in sections], version


def test_releases_keep_their_steps() -> None:
    rows = [line.split() for line in (ROOT / "tests/upgrade/changelog_entries.txt").read_text().splitlines()]
    frozen = {version: counts for version, *counts in rows if version != "#"}
    assert set(frozen) == {path.parent.name for path in ROOT.glob("tests/upgrade/*/commit")}
    for version, counts in frozen.items():
        for name, count in zip(SECTIONS[:2], counts, strict=True):
            entries = ENTRY.findall(VERSIONS[version].get(name, ""))
            assert len(entries) >= int(count), f'{version} has lost an entry of "{name}"'


def test_earlier_versions_lists_every_notice() -> None:
    listed = re.findall(r"(?m)^\| \[([\d.]+)\]", (ROOT / "docs/earlier-versions.md").read_text())
    assert listed == [version for version, sections in VERSIONS.items() if "Security" in sections]
