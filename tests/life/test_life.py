"""The scripts in this folder, on the extension."""

import pytest
from harness.selection import marked
from harness.shell import names

# These depend on version-specific code in the library.
ON_OLDEST_VERSION = """attempts_commit_synchronously counters_in_shared_memory crash_under_load hot_standby
    purge_with_commit_timestamps replay_durability""".split()
SCRIPTS = marked(names("life", "*.sh"), oldest_version=ON_OLDEST_VERSION, quick=["crash_under_load"])


@pytest.mark.life
@pytest.mark.parametrize("name", SCRIPTS)
def test_life(sh, start_server, name):
    # These scripts kill backends on purpose.
    start_server(tolerated="terminated by signal 9")
    sh.run('bash "tests/life/$1.sh"', name, EDITION="extension")
