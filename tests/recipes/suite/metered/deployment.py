"""Follows the example's README outside the repository: loads the files, and runs a service."""

import json
import os
import re
import shutil
import signal
import socket
import subprocess
from pathlib import Path

from faults import PATIENCE, connect, count, until
from manual import ROOT, blocks
from prepaid import OWNER, README, create_roles, follow

WEB = Path(os.environ.get("WEB", ROOT / "target/conformance"))
NODE_MODULES = [WEB / folder / "node_modules" for folder in ("node/tree", "node", "recipes_node")]
EXTENSIONS = {"express": "ts", "fastapi": "py"}
USERS = """CREATE TABLE app_user (
               id uuid PRIMARY KEY DEFAULT gen_random_uuid(), account_id bigint GENERATED ALWAYS AS IDENTITY);
           GRANT SELECT ON app_user TO webapp"""
# Each edit shortens a time that a test would otherwise have to wait for.
EDITS = {
    "short calls": ("demo", "CALL_SECONDS = 600", "CALL_SECONDS = 1"),
    "one settlement": ("metering", "SETTLE_SECONDS = 60", "SETTLE_SECONDS = 0"),
    "short attempts": ("app", "attempt_timeout=REQUEST_SECONDS", "attempt_timeout=1"),
    "short lease": ("app", "(required)(: true|=True)", {"ts": r"\1\2, leaseMs: 1000", "py": r"\1\2, lease=1"}),
}


def load(edition, folder):
    """Creates a database, and returns its name. The copy of the example is then in `folder`/credits."""
    name, [commands] = f"metered_{edition}", blocks(README, "Load", "sh")
    with connect() as server:
        create_roles(server, OWNER)
        server.execute(f"ALTER ROLE {OWNER} CREATEROLE")
        server.execute(f"CREATE DATABASE {name} OWNER {OWNER} TEMPLATE template0")
        if count(server, "pg_roles WHERE rolname = 'webapp'"):
            commands = re.sub(r".*CREATE ROLE.*\n", "", commands)
    if edition == "extension":
        install = "psql -X -c 'CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA idempotency'\n"
        commands = install + re.sub(r".*(install_schema|sql/hosted).*\n", "", commands)
    follow(f'{commands}psql -X -c "{USERS}"', folder=folder, CLONE=str(ROOT), PGDATABASE=name)
    return name


def link_packages(folder):
    """Stands in for npm install, with the pinned versions of only the packages that a user would get."""
    (folder / "node_modules").mkdir()
    listed = json.loads((folder / "package.json").read_text())["dependencies"]
    for name in *listed, "pg-idempotency", "openai", "stripe":
        (folder / "node_modules" / name).symlink_to(next(it / name for it in NODE_MODULES if (it / name).exists()))


class Service:
    """A process that runs a copy of a service. Without `providers`, the URL of the mocks, it keeps the demo's stubs."""

    def __init__(self, framework, source, folder, database, providers=None, edit=None, host="127.0.0.1"):
        shutil.copytree(source / framework, folder, dirs_exist_ok=True, ignore=shutil.ignore_patterns("node_modules"))
        self.framework, extension = framework, EXTENSIONS[framework]
        if framework == "express":
            link_packages(folder)
        if providers:
            (folder / f"stubs.{extension}").rename(folder / f"demo.{extension}")
            shutil.copy(Path(__file__).with_name(f"stubs.{extension}"), folder)
        if edit:
            name, old, new = EDITS[edit]
            path = folder / f"{name}.{extension}"
            text, matches = re.subn(old, new if isinstance(new, str) else new[extension], path.read_text())
            assert matches == 1
            path.write_text(text)

        # This socket reserves the port.
        self.reserved = socket.socket()
        self.reserved.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reserved.bind(("127.0.0.1", 0))
        self.port, self.log_file = self.reserved.getsockname()[1], folder / "log"
        [block] = (block for block in blocks(README, "Run", "sh") if block.startswith(f"cd {framework}"))
        env = {**os.environ, "PGDATABASE": database, "HOST": host, "PORT": str(self.port), "PROVIDERS": providers or ""}
        with self.log_file.open("w") as log:
            command = ["env", *block.splitlines()[-1].split()]
            self.process = subprocess.Popen(command, cwd=folder, env=env, stdout=log, stderr=log)

    @property
    def log(self):
        return self.log_file.read_text()

    def is_listening(self, host="127.0.0.1"):
        with socket.socket() as probe:
            return probe.connect_ex((host, self.port)) == 0

    def wait_until_ready(self):
        until(lambda: self.process.poll() is not None or self.is_listening())
        assert self.process.poll() is None, self.log
        return self

    def begin_shutdown(self):
        """Returns once the process only waits for its requests, or has ended."""
        self.process.terminate()
        until(lambda: not self.is_listening())
        if "Uvicorn" in self.log:  # It pauses first.
            until(lambda: "Waiting for" in self.log.partition("Shutting down")[2] or self.process.poll() is not None)

    def kill(self):
        self.process.send_signal(signal.SIGKILL)
        self.process.wait(PATIENCE)
        self.reserved.close()
