"""Loads one process per framework and mode with wrk, in alternating rounds, and prints Markdown tables."""

import argparse
import json
import os
import re
import subprocess
import tempfile
import uuid
from collections import deque
from contextlib import ExitStack, closing, contextmanager, suppress
from itertools import product
from operator import sub, truediv
from pathlib import Path
from statistics import median

import psycopg
from support import App, Client, proxy, until

HERE = Path(__file__).parent
MODES = ["plain", "transaction", "attempt"]
# Each application's module and modes. "prepared" is transaction mode with prepared statements, and "peer" uses Redis.
# "shared" uses transactionalPool.
APPLICATIONS = {
    "django": ("django_bench", MODES),
    "flask": ("flask_bench", MODES),
    "fastapi_psycopg": ("fastapi_bench", [*MODES, "peer"]),
    "fastapi": ("fastapi_bench", [*MODES, "peer"]),
    "express": ("node_bench", [*MODES, "shared", "prepared", "peer"]),
    "fastify": ("node_bench", [*MODES, "prepared", "peer"]),
    "axum": ("axum_bench", MODES),
}
TITLES = {
    "plain": "Unprotected",
    "transaction": "Transaction",
    "shared": "Shared pool",
    "prepared": "Prepared",
    "attempt": "Attempt",
    "peer": "Redis-based",
}
# The fingerprint's cost depends on the number of JSON values, so one long string would understate it.
LINES = [{"sku": f"sku-{number:04}", "name": "brass desk lamp", "count": 2, "price": 19.5} for number in range(133)]
BODIES = {"small": json.dumps({"item": "lamp"}), "10kB": json.dumps({"item": "lamp", "lines": LINES})}


def process_status(pid):
    """The fields of /proc/PID/stat from the third on."""
    return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()


def cpu_seconds(root):
    """The user and system time of a process and its children, including those that have exited."""
    children = subprocess.run(["pgrep", "-P", str(root)], capture_output=True, text=True, check=False).stdout.split()
    ticks = 0
    for pid in [*children, root]:
        with suppress(FileNotFoundError, ProcessLookupError):
            ticks += sum(map(int, process_status(pid)[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK")


def load(app, mode, seconds, connections, body):
    """Returns the requests per second, the application's microseconds per request, and the requests per CPU second."""
    key, client = uuid.uuid4().hex, Client(app, None)
    client.name = "ada"
    first, retry = (client.send("/bench", {"item": "lamp"}, key=key) for _ in range(2))
    assert (first.status, first.body == retry.body) == (201, mode != "plain"), (first, retry)
    arguments = ["-t1", f"-c{connections}", f"-d{seconds}s", "-s", HERE / "requests.lua"]
    before = {pid: cpu_seconds(pid) for pid in [app.process.pid, *servers]}
    url = f"http://127.0.0.1:{app.port}/bench"
    output = subprocess.check_output(["wrk", *arguments, url, key, BODIES[body]], text=True)
    used = [cpu_seconds(pid) - start for pid, start in before.items()]
    assert "Non-2xx" not in output, output
    requests = int(re.search(r"(\d+) requests in", output)[1])
    return float(re.search(r"Requests/sec: *(\S+)", output)[1]), used[0] * 1e6 / requests, requests / sum(used)


def measure(name, environment, body):
    """Returns the results of each round, by number of connections and column."""
    module, modes = APPLICATIONS[name]
    with ExitStack() as running:
        apps, results = {}, {count: {title: [] for title in columns} for count in options.connections}
        for title, mode in columns.items():
            if mode in modes:
                app = App(name, module, HERE, MODE=mode, **environment)
                apps[title] = running.enter_context(closing(app)), mode
                # Warm-up. V8 optimizes a function only after thousands of calls.
                load(app, mode, 8 if module == "node_bench" else 1, 8, body)
        titles = deque(apps)
        for connections, _ in product(options.connections, range(options.rounds)):
            for title in titles:
                results[connections][title].append(load(*apps[title], options.seconds, connections, body))
            # A run pays for the checkpoints and vacuums that its predecessor has caused.
            titles.rotate()
    return results


@contextmanager
def network(redis, milliseconds):
    """Yields the environment in which applications reach PostgreSQL and Redis with this added latency."""
    if not milliseconds:
        yield {"REDIS_URL": f"unix://{redis}"}
        return
    database, delay = f"{os.environ['PGHOST']}/.s.PGSQL.{os.environ['PGPORT']}", milliseconds / 1000
    with proxy(database, delay=delay) as to_database, proxy(str(redis), delay=delay) as to_redis:
        host = "127.0.0.1"
        yield {"PGHOST": host, "PGPORT": str(to_database.port), "REDIS_URL": f"redis://{host}:{to_redis.port}"}


def spread(values, form):
    return f"{median(values):{form}} ({min(values):{form}} - {max(values):{form}})" if values else ""


def print_table(title, measured, metric, subtract=False):
    print(f"\n{title}. The other columns are {'added' if subtract else 'relative'} to the first:\n")
    print(f"| Application | {' | '.join(columns)} |\n|---|{'---|' * len(columns)}")
    for name, results in measured.items():
        baseline, *others = ([each[metric] for each in rounds] for rounds in results.values())
        compare, form = (sub, ",.0f") if subtract else (truediv, ".2f")
        cells = [spread(list(map(compare, values, baseline)), form) for values in others]
        print(f"| {name} | {spread(baseline, ',.0f')} | {' | '.join(cells)} |", flush=True)


parser = argparse.ArgumentParser(description=__doc__)
for option, default in {"--seconds": 2, "--rounds": 3}.items():
    parser.add_argument(option, type=int, default=default)
parser.add_argument("--frameworks", nargs="+", type=str.lower, choices=APPLICATIONS, default=list(APPLICATIONS))
parser.add_argument("--connections", nargs="+", type=int, default=[1, 8])
parser.add_argument("--latency", nargs="+", type=float, default=[0, 1], help="milliseconds per round trip")
parser.add_argument("--modes", nargs="+", choices=TITLES, default=list(TITLES), help="measured in addition to plain")
parser.add_argument("--bodies", nargs="+", choices=BODIES, default=["small"])
options = parser.parse_args()
columns = {title: mode for mode, title in TITLES.items() if mode in ["plain", *options.modes]}

with psycopg.connect() as connection:
    postmaster = int(process_status(connection.info.backend_pid)[1])

with tempfile.TemporaryDirectory() as folder:
    socket = Path(folder, "redis")
    command = ["redis-server", "--port", "0", "--unixsocket", socket, "--save", ""]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as server:
        try:
            until(socket.exists)
            servers = [postmaster, server.pid]
            print(f"Median and range of {options.rounds} rounds of {options.seconds} s.")
            for latency, body in product(options.latency, options.bodies):
                with network(socket, latency) as environment:
                    measured = {name: measure(name, environment, body) for name in options.frameworks}
                print(f"\nBody: {len(BODIES[body]):,} bytes. Load average over 5 minutes: {os.getloadavg()[1]:.1f}.")
                for count in options.connections:
                    table = {name: results[count] for name, results in measured.items()}
                    print_table(f"Requests per second; latency: {latency:g} ms, connections: {count}", table, 0)
                    print_table("Microseconds of the application's CPU time per request", table, 1, subtract=True)
                    print_table("Requests per CPU second of the application, PostgreSQL and Redis", table, 2)
        finally:
            server.terminate()
