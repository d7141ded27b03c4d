"""The suite in tests/conformance, which tests every framework adapter over HTTP."""

import re

import pytest
from harness.shell import ROOT

pytestmark = pytest.mark.conformance


@pytest.mark.one_version
@pytest.mark.parametrize("name", ["install/python", "install/typescript"])
def test_install(sh, web, database, name):
    sh.run('tests/conformance/install.sh "$1"', name.removeprefix("install/"))


def test_manual():
    """Each line of the manual's "py" and "ts" blocks occurs in examples/http. Imports are not compared."""
    pages = [ROOT / "README.md", *ROOT.glob("docs/python*.md"), *ROOT.glob("docs/typescript*.md")]
    blocks = [block for page in pages for block in re.findall(r"(?ms)^```(?:py|ts)\n(.*?)^```$", page.read_text())]
    excerpts = {line.strip() for line in "".join(blocks).splitlines() if not line.startswith(("from ", "import "))}
    examples = "".join(path.read_text() for path in ROOT.glob("examples/http/*") if path.suffix in (".py", ".ts"))
    assert excerpts and not excerpts - {line.strip() for line in examples.splitlines()}
