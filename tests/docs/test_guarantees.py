"""tests/guarantees.md ties each guarantee of the manual to tests."""

import re

import pytest
from harness.shell import ROOT

TESTS = ROOT / "tests"


@pytest.mark.docs
def test_guarantees():
    section = (ROOT / "docs/index.md").read_text().partition("\n## Guarantees\n")[2].partition("\n#")[0]
    promised = re.findall(r"^\| (.+?) \|", section, re.MULTILINE)[1:]
    rows = re.findall(r"^\|(.*)\|(.*)\|(.*)\|$", (TESTS / "guarantees.md").read_text(), re.MULTILINE)[2:]
    assert promised and promised == [guarantee.strip() for guarantee, _, _ in rows if guarantee.strip()]

    skips = re.findall(r"^skip (\S+)", (TESTS / "hosted/differs.txt").read_text(), re.MULTILINE)
    for _, where, tests in rows:
        names = re.findall(r"`(.+?)`", tests)
        assert names, f"no test for {where}"
        for name in names:
            path, _, function = name.partition("::")
            source = (TESTS / path).read_text()
            assert not function or re.search(rf"\b(def|fn) {function}\(", source), f"{name} does not exist"
            listed_as = re.sub(r"/(sql|specs)(/.*)\.\w+$", r"\2", path)
            is_skipped = any(re.fullmatch(skip, listed_as) for skip in skips)
            assert not ("both" in where and is_skipped), f"{name} does not run on the SQL edition"
