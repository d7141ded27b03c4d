"""The changelog groups each version's steps by audience, and an upgrade is a short read for each audience."""

import re

import pytest
from docs.pages import anchor
from harness.shell import ROOT

pytestmark = pytest.mark.docs

SECTIONS = ["Database", "Packages", "Python", "TypeScript", "Rust", "Copied code", "Procedures", "Changes"]
# The sections that the changelog's introduction tells each audience to read.
AUDIENCES = {
    "database": ["Database"],
    "python": ["Packages", "Python"],
    "typescript": ["Packages", "TypeScript"],
    "rust": ["Packages", "Rust"],
    "copied_code": ["Copied code"],
}
# The order of a section's entries, by label.
LABELS = ["Silent", "Security", ""]
# For the two newest versions together. A word has a letter or a digit, unlike a bullet or a table's border.
MOST_WORDS = 1000


def split(text: str, heading: str) -> dict[str, str]:
    parts = re.split(f"(?m)^{heading}$", text)
    return dict(zip(parts[1::2], parts[2::2], strict=True))


TEXTS = split((ROOT / "CHANGELOG.md").read_text(), r"## ([\d.]+).*")
VERSIONS = {version: split(text, "### (.*)") for version, text in TEXTS.items()}


def test_sections() -> None:
    for version, text in TEXTS.items():
        headings = re.findall("(?m)^### (.*)", text)
        assert headings == [name for name in SECTIONS if name in headings], version


def test_silent_changes_and_security_notices_come_first() -> None:
    for version, sections in VERSIONS.items():
        for name, text in sections.items():
            labels = re.findall(r"(?m)^- (?:\*\*(Silent|Security)\.\*\*)?", text)
            assert labels == sorted(labels, key=LABELS.index), f"{version}, {name}"


def test_a_step_links_to_each_procedure() -> None:
    for version, sections in VERSIONS.items():
        steps = "".join(text for name, text in sections.items() if name != "Procedures")
        for heading in split(sections.get("Procedures", ""), "#### (.*)"):
            assert f"(#{anchor(heading, [])})" in steps, version


@pytest.mark.parametrize("audience", AUDIENCES)
def test_upgrade_is_a_short_read(audience: str) -> None:
    newest = list(VERSIONS.values())[:2]
    text = "".join(sections.get(name, "") for sections in newest for name in AUDIENCES[audience])
    assert len(re.findall(r"\S*\w\S*", text)) <= MOST_WORDS
