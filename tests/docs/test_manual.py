"""The manual: its examples, the quick start and the site."""

import json
import subprocess
import sys

import pytest
from docs.procedures import example_pages
from harness.shell import ROOT

PAGES = 'python3 -B tests/docs/pages.py "$ROOT"'
CHAPTERS = subprocess.check_output([sys.executable, "-B", ROOT / "tests/docs/pages.py", ROOT, "chapters"], text=True)


@pytest.mark.docs
@pytest.mark.parametrize("name", CHAPTERS.split())
def test_chapter(sh, database, name):
    """A chapter is one psql session, named after its anchor. pages.py describes how blocks are marked."""
    sh.once("psycopg", "setup_psycopg")
    sh.run('. tests/docs/reader.sh; follow_chapter "$1"', name)


@pytest.mark.docs
def test_links(sh):
    sh.run(f"{PAGES} links")


@pytest.mark.docs
def test_pages_that_messages_name(sh):
    sh.run("python3 -B tests/docs/guides.py")


@pytest.mark.docs
def test_reference(sh, database):
    sh.run(". tests/docs/reader.sh; create_extension")
    sh.run(f"sql -f tests/docs/catalog.sql | {PAGES} reference")


@pytest.mark.quick_start
@pytest.mark.one_version
def test_quick_start(sh, database):
    """tests/harness/bare.sh also runs the page's first blocks."""
    sh.run(". tests/docs/reader.sh; follow_quick_start")


@pytest.fixture
def site(sh):
    sh.once("site", "need_node; scripts/docs.sh")


@pytest.mark.site
def test_site_builds(site):
    assert (ROOT / "target/site/html/index.html").exists()


@pytest.mark.site
def test_search_covers_the_examples(site):
    script = (ROOT / "target/site/html/searchindex.js").read_text()
    index = json.loads(script.removeprefix("Search.setIndex(").removesuffix(")"))
    # A term has the number of its page, or a list of them.
    lists = (pages if isinstance(pages, list) else [pages] for pages in index["terms"].values())
    searched = {index["docnames"][number] for pages in lists for number in pages}
    expected = {f"source/{page.relative_to(ROOT).with_suffix('')}" for page in example_pages()}
    assert expected and {name for name in searched if name.startswith("source/")} == expected


@pytest.mark.site
@pytest.mark.exhaustive
def test_site_in_browser(sh, site):
    sh.run(". tests/docs/reader.sh; browse_site", expect="pass [1-9]")
