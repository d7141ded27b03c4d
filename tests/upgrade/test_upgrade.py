"""The scripts in this folder, for each earlier release."""

import os

import pytest
from harness.fixtures import install
from harness.selection import versions
from harness.shell import ROOT, Shell, names

# In order of their versions, in which 0.10.0 follows 0.9.0.
RELEASES = [path.name for path in ROOT.glob("tests/upgrade/[0-9]*")]
RELEASES.sort(key=lambda release: [int(part) for part in release.split(".") if part.isdigit()])
# A release without an install script has only a dump.
INSTALLABLE = [release for release in RELEASES if names(f"upgrade/{release}", "idempotency--*.sql")]
# The releases whose schemas the current library serves.
SERVED = RELEASES[RELEASES.index("0.9.0") :]
WITH_RELEASED_LIBRARY = "live_sessions", "preloaded"


def upgrades():
    yield "0.17.0/removed_functions"
    scripts = names("upgrade", "*.sh", "helpers", "removed_functions")
    for release in RELEASES:
        for script in scripts if release in INSTALLABLE else ["restore_dump"]:
            if script in (*WITH_RELEASED_LIBRARY, "concurrent_update") and release not in SERVED:
                continue
            is_usual = release == INSTALLABLE[-1] or script in ("restore_dump", "earlier_sql")
            name, marks = f"{release}/{script}", []
            # The update from the first release passes through all the others, so its results and privileges are
            # always checked. The update from 0.3.0 has a case for PostgreSQL 17 and later, and that from 0.9.0 is the
            # longest that runs concurrently with calls.
            always = "0.1.0/update", "0.1.0/owner_gains_nothing", "0.3.0/update", "0.9.0/concurrent_update"
            if not is_usual and name not in always:
                marks.append(pytest.mark.exhaustive)
            if name in ("0.1.0/update", f"{INSTALLABLE[-1]}/pg_upgrade"):
                marks.append(pytest.mark.oldest_version)
            yield pytest.param(name, marks=marks)


@pytest.mark.upgrade
@pytest.mark.parametrize("name", list(upgrades()))
def test_upgrade(sh, pytestconfig, own_installation, start_server, major, name):
    """helpers.sh describes the variables."""
    release, script = name.split("/")
    sh.env |= {"RELEASE": f"{ROOT}/tests/upgrade/{release}", "TODAY": sh.env["PG_CONFIG"], "LATER": own_installation}
    if later := os.environ.get("UPGRADE_TO"):
        sh.once("upgrade-to", 'locked pgrx install_extension "$1"', later)
        sh.env["LATER"] = later
    elif major != (newest := versions(pytestconfig)[0]):
        install(other := Shell(sh.folder), pytestconfig, newest)
        sh.env["LATER"] = other.env["PG_CONFIG"]
    if script in WITH_RELEASED_LIBRARY:
        code = '. tests/upgrade/lib/released_library.sh; locked pgrx released_library "$1"'
        sh.env["RELEASED_LIBRARY"] = sh.once(f"released-{release}-{major}", code, release)
    start_server(pg_config=own_installation)
    sh.run('bash "tests/upgrade/$1.sh"', script)
