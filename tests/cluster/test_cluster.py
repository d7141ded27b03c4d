"""The scripts in this folder, each on a new Citus cluster."""

import pytest
from harness.shell import names


@pytest.mark.cluster
@pytest.mark.parametrize("name", names("cluster", "*.sh", "nodes", "load", "servers"))
def test_cluster(sh, installation, name):
    sh.run('. tests/cluster/servers.sh; on_new_cluster "tests/cluster/$1.sh"', name)
