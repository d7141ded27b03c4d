"""A pytest plugin with the fixtures for builds, installations and servers. Each adds variables to the fixture `sh`."""

import os
import random
import re
import shutil
import signal
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest
from harness.selection import describe, server_options
from harness.shell import ONCE, ROOT, TARGET, Shell, bash, lock

WORKER = os.environ.get("PYTEST_XDIST_WORKER", "main")
SERVER_VARIABLES = "PGHOST PGPORT PGUSER PGDATABASE HARNESS_CLUSTER CLUSTER_BIN"


def interrupt(number: int, frame: object) -> None:
    """Treats a signal like Ctrl-C, which reaches every worker and makes its fixtures stop their servers."""
    for ignored in number, signal.SIGTERM:
        signal.signal(ignored, lambda *_: None)
    subprocess.run(["pkill", "-TERM", "-P", str(os.getpid())])
    raise KeyboardInterrupt


def pytest_sessionstart(session: pytest.Session) -> None:
    signal.signal(signal.SIGTERM, interrupt)
    if signal.getsignal(signal.SIGHUP) != signal.SIG_IGN:
        signal.signal(signal.SIGHUP, interrupt)
    if hasattr(session.config, "workerinput") or session.config.option.collectonly:
        return
    stack = ExitStack()
    session.config.add_cleanup(stack.close)
    # lock_tree reports that it waits for another run.
    prepare = bash('lock_tree; choose_servers "$@"; servers_setup test', *server_options(session.config))
    if subprocess.run(prepare, cwd=ROOT).returncode:
        raise pytest.UsageError("the tests need the tools named above")
    stack.enter_context(lock("harness"))
    shutil.rmtree(ONCE, ignore_errors=True)
    ONCE.mkdir(parents=True)


@pytest.fixture
def sh(request: pytest.FixtureRequest) -> Shell:
    tier, _, major = describe(request.node)
    # A name may have a slash, and the tests of one function need not have different names.
    folder = TARGET / "results" / str(major or "any") / tier / re.sub(r"[^\w.-]+", "-", request.node.name).strip("-")
    shutil.rmtree(folder, ignore_errors=True)
    return Shell(folder)


@pytest.fixture
def seed(sh: Shell, request: pytest.FixtureRequest) -> str:
    """Sets SEED to a random number, unless the user has set it. The command that repeats a failure includes it."""
    sh.env["SEED"] = os.environ.get("SEED") or str(random.randrange(10**9))
    request.node.user_properties.append(("seed", sh.env["SEED"]))
    return sh.env["SEED"]


def install(sh: Shell, config: pytest.Config, major: int) -> None:
    """Builds the extension for that version, installs it, and sets PG_CONFIG, MAJOR, PSQL and related variables."""
    code = """choose_servers "${@:2}"; SERVERS=$(servers_dir); select_server "$1"
              locked pgrx install_extension "$PG_CONFIG"
              declare -p SERVERS OWN_PG_CONFIG PG_CONFIG MAJOR PSQL CLIENT_BIN PG_REGRESS PG_ISOLATION_REGRESS"""
    sh.export(sh.once(f"installation-{major}", code, major, *server_options(config)))


@pytest.fixture
def installation(sh: Shell, request: pytest.FixtureRequest, major: int) -> None:
    """The PostgreSQL installation with the extension. Tests share it, and must not change its files."""
    try:
        install(sh, request.config, major)
    except pytest.fail.Exception:
        request.session.shouldstop = f"the extension could not be installed into PostgreSQL {major}"
        raise


@pytest.fixture
def own_installation(sh: Shell, installation: None, major: int) -> str:
    """Returns the pg_config of a copy without the extension, whose files the test may replace. Sets INSTALLATION."""
    code = 'copy_installation "$SERVERS/copies/$MAJOR-$1"; declare -p INSTALLATION'
    sh.export(sh.once(f"copy-{major}-{WORKER}", code, WORKER))
    sh.run('remove_extension "$INSTALLATION"')
    return sh.env["INSTALLATION"]


@pytest.fixture(scope="session")
def shared_servers() -> Iterator[dict[tuple[str, ...], str]]:
    """This worker's running servers, by their installation and settings."""
    servers: dict[tuple[str, ...], str] = {}
    yield servers
    for variables in servers.values():
        shell = Shell(ONCE / WORKER)
        shell.export(variables)
        shell.run("cluster_stop")


@pytest.fixture
def start_server(sh: Shell, installation: None, shared_servers: dict) -> Iterator[Callable[..., None]]:
    """A function that starts a server with lines for postgresql.conf, and sets PGHOST and related variables.

    A `shared` server is reused by later tests. With `template`, it has the template database `extension`. A crash or a
    leak in the log fails the test, unless the line matches `tolerated`.
    """
    initialized = TARGET / f"initdb-{sh.env['MAJOR']}"
    # DURABLE keeps fsync = off out of the copies. SERVER_PROGRAM is cleared because all tests share this directory.
    code = """DURABLE=1 SERVER_PROGRAM= cluster_start "$PG_CONFIG"; cluster_ctl stop -w
              rm -rf "$1"; cp -R "$CLUSTER/data" "$1" """
    sh.once(initialized.name, code, initialized)
    with ExitStack() as stack:

        def start(
            *settings: str, pg_config: str = "", shared: bool = False, template: bool = False, tolerated: str = "$^"
        ) -> None:
            code = f'cluster_start "$@"; {"extension_template;" * template} CLEANUPS=(); declare -p {SERVER_VARIABLES}'
            key = (code, pg_config or sh.env["PG_CONFIG"], *settings, os.environ.get("TEST_SETTING", ""))
            running = shared and shared_servers.pop(key, "")
            variables = running or sh.run(*key, HARNESS_CLUSTER="", INITDB_TEMPLATE=initialized)
            sh.export(variables)
            stack.callback(finish, dict(sh.env), tolerated, (key, variables) if shared else None)

        def finish(env: dict[str, str], tolerated: str, reusable: tuple | None) -> None:
            sh.env = env
            # Sessions can crash as they end, so the log is read last. Emptying it leaves the next test its own lines.
            code = """status=0
                      if [ -z "$1" ]; then on_exit cluster_stop
                      elif ! clear_server; then on_exit cluster_stop; status=1
                      fi
                      cat "$CLUSTER/server.log" >>"$OUT/server.log"; cluster_alarms || true; : >"$CLUSTER/server.log"
                      exit $status"""
            status, output = sh.attempt(code, "1" if reusable else "")
            if reusable and not status:
                shared_servers.update([reusable])
            alarms = [line for line in re.findall(r"^\d+:.*", output, re.M) if not re.search(tolerated, line)]
            if status or alarms:
                pytest.fail(f"the server has failed; see {sh.folder}/server.log\n{output[:5000]}", pytrace=False)

        yield start


@pytest.fixture
def database(sh: Shell, start_server: Callable[..., None]) -> None:
    """An empty database on a shared server. Roles and databases that the test creates are dropped afterward."""
    start_server("max_connections = 300", shared=True)
    sh.export(sh.run("create_database; declare -p PGDATABASE"))


@pytest.fixture
def web(sh: Shell) -> None:
    """The Python and TypeScript packages, with their frameworks and linters, for commands prefixed with `in_web`."""
    sh.once("web", "need_node; web_environment")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item, call: pytest.CallInfo) -> Iterator[None]:
    """Adds what a failure's own message lacks: the end of the server's log, and the output before a timeout."""
    report = yield
    if report.failed and call.when == "call" and (shell := item.funcargs.get("sh")):
        logs = [f"{shell.env.get('HARNESS_CLUSTER')}/server.log"]
        logs += [shell.folder / "output"] * ("Timeout" in str(call.excinfo.value)[:20])
        for path in filter(os.path.exists, logs):
            with open(path, errors="replace") as file:
                report.sections.append((f"the end of {path}", "".join(line[:500] for line in file.readlines()[-30:])))
    return report
