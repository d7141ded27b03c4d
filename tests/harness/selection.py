"""A pytest plugin that selects tests by tier, name and PostgreSQL version."""

import itertools
import os
import re
import subprocess
import sys
from collections import defaultdict
from collections.abc import Iterator
from functools import cache

import pytest
from harness.shell import ROOT, bash

# Each tier is a marker. The first tests of the tiers start in this order, so that slow builds overlap.
TIERS = """rust conformance typescript site package python sweep recipes clients upgrade life lint_scripts migrations
    quick_start stress_tests release cluster pgtest stress lint harness regress regress_spi isolation isolation_spi
    differential hosted docs demo""".split()
# The group "quick" has these tiers and the tests marked quick. It needs one build. The group "long" has all the rest.
QUICK = ["regress", "isolation", "demo"]
GROUPS = {"quick": QUICK, "long": [tier for tier in TIERS if tier not in QUICK]}
LONG = os.environ.get("LONG") == "1"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--pg", help="a PostgreSQL version, or all; default: the newest that needs no source build")
    parser.addoption("--pg-config", help="use this PostgreSQL installation, and install the extension into it")
    parser.addoption("--tier", default="", help=f"one or more of: quick long {' '.join(TIERS)}; default: all")
    parser.addoption("--only", help="a regular expression for a test's name, with or without its folder")
    parser.addoption("--accept", action="store_true", help="accept the actual output of regression and isolation tests")


def pytest_configure(config: pytest.Config) -> None:
    for tier in TIERS:
        config.addinivalue_line("markers", f"{tier}: a tier; see tests/README.md")
    if unknown := chosen_tiers(config) - set(TIERS):
        raise pytest.UsageError(f"unknown tier {unknown.pop()!r}; the tiers are: quick long {' '.join(TIERS)}")
    try:
        re.compile(config.option.only or "")
    except re.error as error:
        raise pytest.UsageError(f"--only is not a valid regular expression: {error}") from None
    versions(config)
    # The frozen scripts must exist before the workers collect the tests of each release.
    if not hasattr(config, "workerinput") and subprocess.call([sys.executable, ROOT / "scripts/frozen.py", "rebuild"]):
        raise pytest.UsageError("could not rebuild the frozen releases in tests/upgrade")


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers() -> int:
    # More workers than processors, because tests often wait for a server or a build.
    return int(os.environ.get("LANES") or len(os.sched_getaffinity(0)) + 2)


def chosen_tiers(config: pytest.Config) -> set[str]:
    return {tier for word in config.option.tier.split() for tier in GROUPS.get(word, [word])}


def server_options(config: pytest.Config) -> list[str]:
    """The arguments of choose_servers, in scripts/lib/server.sh."""
    if config.option.pg_config:
        return ["--pg-config", os.path.abspath(config.option.pg_config)]
    return ["--pg", config.option.pg] if config.option.pg else []


@cache
def versions(config: pytest.Config) -> list[int]:
    """The selected major versions, newest first."""
    command = bash('choose_servers "$@"; say "${VERSIONS[@]}"', *server_options(config))
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    if result.returncode:
        raise pytest.UsageError(result.stderr.strip())
    return [int(word) for word in result.stdout.split()]


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "major" in metafunc.fixturenames:
        majors = versions(metafunc.config)
        if marker := metafunc.definition.get_closest_marker("one_version"):
            majors = [majors[marker.kwargs.get("index", 0)]]
        metafunc.parametrize("major", majors, ids="pg{}".format)


def marked(tests: list[str], **markers: list[str]) -> list[object]:
    """Returns the parameters for these test names. Each marker applies to the names that it lists."""
    return [
        pytest.param(name, marks=[getattr(pytest.mark, marker) for marker in markers if name in markers[marker]])
        for name in tests
    ]


def describe(item: pytest.Item) -> tuple[str, str, int | None]:
    """Returns the tier, the name and the version. The name is the parameter `name`, or else that of the function."""
    tier = next((marker.name for marker in item.iter_markers() if marker.name in TIERS), None)
    if not tier:
        raise pytest.UsageError(f"{item.nodeid} has no tier; mark it with one, such as pytest.mark.life")
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    return tier, parameters.get("name", item.originalname.removeprefix("test_")), parameters.get("major")


def is_selected(item: pytest.Item) -> bool:
    tier, name, major = describe(item)
    markers = {marker.name for marker in item.iter_markers()}
    group = "quick" if tier in QUICK or "quick" in markers else "long"
    if not {tier, group}.intersection(item.config.option.tier.split() or GROUPS):
        return False
    if only := item.config.option.only:
        return any(re.search(only, text) for text in (name, name.rpartition("/")[2]))
    majors = versions(item.config)
    usual = (None, majors[0], majors[-1] if "oldest_version" in markers else None)
    is_on_its_version = major in usual or bool(markers & {"every_version", "one_version"})
    return LONG or (is_on_its_version and "exhaustive" not in markers)


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    # The tiers take turns. Those with a few long tests then end early, and short tests keep every worker busy.
    turns: dict[str, Iterator[int]] = defaultdict(itertools.count)
    order = {}
    for item in sorted(filter(is_selected, items), key=lambda item: -(describe(item)[2] or 99)):
        tier, name, major = describe(item)
        order[item] = next(turns[tier]), TIERS.index(tier)
        item.user_properties += [("tier", tier), ("name", name), ("major", major)]
    config.hook.pytest_deselected(items=[item for item in items if item not in order])
    items[:] = sorted(order, key=order.__getitem__)
