"""A job that a view enqueues with django-tasks-db commits together with the view's row, the key and the response."""

import os
import subprocess
import sys
from importlib.util import find_spec
from pathlib import Path
from signal import SIGKILL

import pytest
from comparison import rows
from rules_support import until

SESSIONS = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'queue_app'"


@pytest.mark.skipif(not find_spec("django_tasks_db"), reason="needs django-tasks-db, which requires Django 5.2")
def test_job_is_neither_lost_nor_repeated(database):
    def run(*steps, status):
        """Returns the responses, the rows and the states of the jobs."""
        command = [sys.executable, Path(__file__).with_name("queue_app.py"), *steps]
        environment = os.environ | {"PYTHONPATH": os.pathsep.join(sys.path), "PGAPPNAME": "queue_app"}
        result = subprocess.run(command, capture_output=True, text=True, env=environment, timeout=300)
        assert result.returncode == status, result.stderr
        until(lambda: not database.execute(SESSIONS).rowcount)
        jobs = [state for (state,) in database.execute("SELECT status FROM django_tasks_database_dbtaskresult")]
        return result.stdout.splitlines(), rows(database), jobs

    database.execute("DELETE FROM entry")
    assert run("migrate", "error", "kill before the commit", status=-SIGKILL) == (["500 false"], [], [])
    assert run("kill after the commit", status=-SIGKILL) == ([], ["order"], ["READY"])
    assert run("no fault", "work", status=0) == (["201 true"], ["order", "receipt"], ["SUCCESSFUL"])
