"""The scripts in this folder, which install the release of build.sh by each documented method."""

import pytest
from harness.selection import marked
from harness.shell import lock, names

# cargo_pgrx comes last, because it compiles pgrx with other settings, which makes the next 'make' compile it again.
SLOW = ["deb_on_debian", "cargo_pgrx"]


@pytest.mark.package
# On the oldest version, because that is the one in Debian.
@pytest.mark.one_version(index=-1)
@pytest.mark.parametrize("name", marked(names("package", "*.sh", "helpers", "build", *SLOW) + SLOW, exhaustive=SLOW))
def test_package(sh, installation, name):
    sh.export(sh.once("package", ". tests/package/build.sh"))
    # The scripts share the clone and its server.
    with lock("package"):
        sh.run('bash "tests/package/$1.sh"', name)
