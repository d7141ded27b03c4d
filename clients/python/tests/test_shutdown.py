"""SIGTERM to real servers, with the settings that docs/python.md gives."""

import http.client
import os
import re
import shlex
import shutil
import signal
import site
import socket
import subprocess
import sys
from contextlib import closing, contextmanager, suppress
from pathlib import Path

import pytest
from attempt_support import until

HERE = Path(__file__).parent
ROOT = HERE.parents[2]
WAITING = "SELECT FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'"
# A sequence counts the failures, because its changes survive their rollback.
OUTAGE = """
CREATE SEQUENCE failures; GRANT USAGE ON failures TO PUBLIC;
CREATE FUNCTION outage() RETURNS trigger LANGUAGE plpgsql AS $$
BEGIN
    IF NEW.state = 'completed' AND NEW.request_key = 'outage' AND nextval('public.failures') <= 6 THEN
        RAISE 'too many connections' USING ERRCODE = '53300';
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER outage BEFORE UPDATE ON idempotency.idempotency_record FOR EACH ROW EXECUTE FUNCTION outage()"""
# The line that a server logs when it has begun to shut down.
STOPPING = re.compile("Handling signal: term|Shutting down|Gracefully killing worker")


def command(server, listener):
    """Returns the manual's command, for an inherited socket."""
    name, *extra = server.split()
    manual = (ROOT / "docs/python.md").read_text()
    arguments = shlex.split(
        re.search(rf"^{name} (.*?)(#.*)?$", manual, re.MULTILINE)[1].replace("shop:", "shutdown_app:")
    )
    if name == "uwsgi":
        if not shutil.which("uwsgi"):
            pytest.skip("needs Debian's packages uwsgi-core and uwsgi-plugin-python3")
        uwsgi = [name, "--plugin", "python3"]
        embedded = subprocess.run([*uwsgi, "--python-version"], capture_output=True, text=True).stdout.strip()
        if not embedded.startswith("{}.{}.".format(*sys.version_info)):
            pytest.skip(f"uWSGI embeds Python {embedded}, which cannot load this Python's compiled packages")
        return [*uwsgi, "--no-site", "--need-app", *arguments, *extra, "--http-socket", f"fd://{listener}"]
    pytest.importorskip(name)
    address = ["--fd", str(listener)] if name == "uvicorn" else ["--bind", f"fd://{listener}", "--no-control-socket"]
    return [sys.executable, "-m", name, *arguments, *extra, *address]


@contextmanager
def serving(server, app, scope, log):
    libraries = [os.environ.get("PYTHONPATH", ""), *site.getsitepackages()]  # uWSGI has its own interpreter.
    path = os.pathsep.join([str(HERE), str(HERE.parent / "src"), *libraries])
    with socket.create_server(("127.0.0.1", 0)) as listener, log.open("w") as output:
        process = subprocess.Popen(
            command(server, listener.fileno()),
            cwd=ROOT / "examples/http/python",
            env=os.environ | {"APP": app, "SCOPE": scope, "PGUSER": "shop", "PYTHONPATH": path},
            pass_fds=[listener.fileno()],
            stdin=subprocess.DEVNULL,
            stdout=output,
            stderr=output,
            process_group=0,
        )
        process.port = listener.getsockname()[1]
    try:
        yield process
    finally:
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait()
        print(log.read_text())


@pytest.fixture(scope="module")
def outage(database):
    """The first three tries to complete the key "outage" fail, so its response does not wait for the outcome."""
    database.execute(OUTAGE)
    yield
    database.execute("DROP FUNCTION outage CASCADE; DROP SEQUENCE failures")


@pytest.mark.parametrize(
    ("server", "app", "keys"),
    [
        ("gunicorn", "django", ["outage"]),
        ("gunicorn --threads 4", "flask", ["waits", "leaves", "outage"]),
        ("uvicorn", "fastapi", ["waits", "leaves", "outage"]),
        ("uvicorn", "django_asgi", ["waits", "leaves", "outage"]),
        ("uwsgi", "flask", ["waits", "leaves", "outage"]),
    ],
    ids=str,
)
def test_sigterm_loses_no_outcome(case, database, outage, tmp_path, server, app, keys):
    log, clients = tmp_path / "log", {}
    with serving(server, app, case.scope, log) as process:
        database.execute("ALTER SEQUENCE failures RESTART; SELECT pg_advisory_lock(5)")
        try:
            for key in keys:
                clients[key] = http.client.HTTPConnection("127.0.0.1", process.port, timeout=120)
                clients[key].request("POST", "/", headers={"Idempotency-Key": key, "Connection": "close"})
                until(lambda: process.poll() is not None or database.execute(WAITING).rowcount == len(clients))
            if "leaves" in clients:
                clients.pop("leaves").close()
            process.terminate()
            until(lambda: STOPPING.search(log.read_text()) or process.poll() is not None)
        finally:
            database.execute("SELECT pg_advisory_unlock(5)")
        for client in clients.values():
            with closing(client):
                assert client.getresponse().status == 200
        process.wait(120)
    records = "SELECT request_key, state FROM idempotency.idempotency_record WHERE scope = %s"
    assert dict(database.execute(records, [case.scope]).fetchall()) == dict.fromkeys(keys, "completed")
