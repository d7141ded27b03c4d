"""Loads one process per framework and mode with wrk, in alternating rounds, and prints Markdown tables."""

import argparse
import os
import re
import subprocess
import tempfile
import uuid
from contextlib import ExitStack, closing, contextmanager
from itertools import product
from pathlib import Path
from statistics import median

from support import App, Client, proxy, until

HERE = Path(__file__).parent
MODES = ["plain", "transaction", "attempt"]
# Each application's module and modes. "hand" sends the package's SQL without the package, and "peer" uses Redis.
APPLICATIONS = {
    "django": ("django_bench", MODES),
    "flask": ("flask_bench", MODES),
    "fastapi_psycopg": ("fastapi_bench", [*MODES, "peer"]),
    "fastapi": ("fastapi_bench", [*MODES, "peer"]),
    "express": ("node_bench", [*MODES, "hand", "peer"]),
    "fastify": ("node_bench", [*MODES, "hand", "peer"]),
    "axum": ("axum_bench", [*MODES, "hand"]),
}
COLUMNS = {
    "Unprotected": ("plain", "new"),
    "Transaction": ("transaction", "new"),
    "Replay": ("transaction", "same"),
    "Attempt": ("attempt", "new"),
    "Redis-based": ("peer", "new"),
    "Same SQL by hand": ("hand", "new"),
}


def cpu_seconds(app):
    """The user and system time of the application's processes, without the database's."""
    pids = subprocess.check_output(["pgrep", "-g", str(app.process.pid)], text=True).split()
    fields = [Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split() for pid in pids]
    return sum(int(each[11]) + int(each[12]) for each in fields) / os.sysconf("SC_CLK_TCK")


def load(app, mode, keys, seconds, connections):
    """Returns the requests per second and the microseconds of CPU time per request."""
    key, client = uuid.uuid4().hex, Client(app, None)
    client.name = "ada"
    first, retry = (client.send("/bench", {"item": "lamp"}, key=key) for _ in range(2))
    assert (first.status, first.body == retry.body) == (201, mode != "plain"), (first, retry)
    arguments = ["-t1", f"-c{connections}", f"-d{seconds}s", "-s", HERE / "requests.lua"]
    before = cpu_seconds(app)
    output = subprocess.check_output(["wrk", *arguments, f"http://127.0.0.1:{app.port}/bench", key, keys], text=True)
    assert "Non-2xx" not in output, output
    requests = int(re.search(r"(\d+) requests in", output)[1])
    return float(re.search(r"Requests/sec: *(\S+)", output)[1]), (cpu_seconds(app) - before) * 1e6 / requests


def measure(name, environment):
    """Returns the results of each round, by number of connections and column."""
    module, modes = APPLICATIONS[name]
    with ExitStack() as running:
        apps, results = {}, {count: {column: [] for column in COLUMNS.values()} for count in options.connections}
        for mode in modes:
            apps[mode] = running.enter_context(closing(App(name, module, HERE, MODE=mode, **environment)))
            # Warm-up. V8 optimizes a function only after thousands of calls.
            load(apps[mode], mode, "new", 8 if module == "node_bench" else 1, 8)
        for connections, _ in product(options.connections, range(options.rounds)):
            for (mode, keys), rounds in results[connections].items():
                if mode in apps:
                    rounds.append(load(apps[mode], mode, keys, options.seconds, connections))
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


def print_table(title, measured, metric):
    print(f"\n{title}. The other columns are relative to the first:\n")
    print(f"| Application | {' | '.join(COLUMNS)} |\n|---|{'---|' * len(COLUMNS)}")
    for name, results in measured.items():
        baseline, *others = ([each[metric] for each in rounds] for rounds in results.values())
        ratios = [spread([a / b for a, b in zip(values, baseline, strict=False)], ".2f") for values in others]
        print(f"| {name} | {spread(baseline, ',.0f')} | {' | '.join(ratios)} |", flush=True)


parser = argparse.ArgumentParser(description=__doc__)
for option, default in {"--seconds": 2, "--rounds": 3}.items():
    parser.add_argument(option, type=int, default=default)
parser.add_argument("--frameworks", nargs="+", type=str.lower, choices=APPLICATIONS, default=list(APPLICATIONS))
parser.add_argument("--connections", nargs="+", type=int, default=[1, 8])
parser.add_argument("--latency", nargs="+", type=float, default=[0, 1], help="milliseconds per round trip")
options = parser.parse_args()

with tempfile.TemporaryDirectory() as folder:
    socket = Path(folder, "redis")
    command = ["redis-server", "--port", "0", "--unixsocket", socket, "--save", ""]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as server:
        try:
            until(socket.exists)
            print(f"Median and range of {options.rounds} rounds of {options.seconds} s.")
            for latency in options.latency:
                with network(socket, latency) as environment:
                    measured = {name: measure(name, environment) for name in options.frameworks}
                for count in options.connections:
                    table = {name: results[count] for name, results in measured.items()}
                    print_table(f"Requests per second; latency: {latency:g} ms, connections: {count}", table, 0)
                    print_table("Microseconds of the application's CPU time per request", table, 1)
        finally:
            server.terminate()
