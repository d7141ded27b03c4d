"""The suite in this folder, which has its own dependencies and so runs in a separate process."""

import pytest
from harness.shell import PYTEST_PASSED

pytestmark = [pytest.mark.recipes, pytest.mark.one_version]
# The tests of Kafka and of the job queues mostly wait, so they run concurrently with the others.
KAFKA, JOBS = ["test_kafka.py"], ["test_jobs.py", "test_smtp.py"]
# This needs the frameworks of the conformance suite's environment.
METERED = "metered"
SELECTIONS = {"recipes": [f"--ignore={file}" for file in [*KAFKA, *JOBS, METERED]], "kafka": KAFKA}


@pytest.mark.parametrize("name", SELECTIONS)
def test_recipes(sh, database, seed, name):
    sh.once("recipes", "recipes_packages")
    sh.once("recipes-node", "need_node; recipes_node_packages")
    sh.run("need_chromium")
    command = 'cd tests/recipes/suite; RECIPES_NODE=$WEB/recipes_node in_python recipes pytest "$@"'
    sh.run(command, *SELECTIONS[name], expect=PYTEST_PASSED)


def test_jobs(sh, web, start_server):
    """The conformance suite's environment has Celery, BullMQ, Nodemailer, aiosmtpd and the compiled example."""
    start_server()  # Not a shared server, because the tests restart it.
    sh.run("need redis-server; need pgrep procps; need openssl")
    command = 'cd tests/recipes/suite; JOBS_DIST=$WEB_TREE/examples/jobs/dist in_web python3 -m pytest "$@"'
    sh.run(command, *JOBS, expect=PYTEST_PASSED)


def test_metered(sh, web, start_server):
    """The services of examples/prepaid-credits."""
    sh.once("recipes", "recipes_packages")
    sh.once("recipes-node", "need_node; recipes_node_packages")
    start_server("max_connections = 300")  # Not a shared server, because the tests restart it.
    sh.run("need curl")
    command = 'cd tests/recipes/suite; WEB=$WEB WEB_PYTHONPATH=$WEB/recipes in_web python3 -m pytest "$@"'
    sh.run(command, METERED, expect=PYTEST_PASSED)
