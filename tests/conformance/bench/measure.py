"""Loads one process per framework and mode with wrk, in alternating rounds, and prints a Markdown table."""

import argparse
import re
import subprocess
import tempfile
import uuid
from contextlib import ExitStack, closing
from pathlib import Path
from statistics import median

from support import App, Client, until

HERE = Path(__file__).parent
MODULES = {"Django": "django_bench", "FastAPI": "fastapi_bench", "Express": "node_bench", "Fastify": "node_bench"}
COLUMNS = {
    "Unprotected": ("plain", "new"),
    "pg-idempotency": ("package", "new"),
    "Redis-based": ("peer", "new"),
    "pg-idempotency, replay": ("package", "same"),
}


def rate(app, mode, keys):
    key, client = uuid.uuid4().hex, Client(app, None)
    client.name = "ada"
    first, retry = (client.send("/bench", {"item": "lamp"}, key=key) for _ in range(2))
    assert (first.status, first.body == retry.body) == (201, mode != "plain"), (first, retry)
    load = ["-t1", f"-c{options.connections}", f"-d{options.seconds}s", "-s", HERE / "requests.lua"]
    output = subprocess.check_output(["wrk", *load, f"http://127.0.0.1:{app.port}/bench", key, keys], text=True)
    assert "Non-2xx" not in output, output
    return float(re.search(r"Requests/sec: *(\S+)", output)[1])


def row(framework, redis):
    modes = ["plain", "package"] + ["peer"] * (framework != "Django")
    with ExitStack() as running:
        apps, rates = {}, {column: [] for column in COLUMNS.values()}
        for mode in modes:
            app = App(framework.lower(), MODULES[framework], HERE, MODE=mode, REDIS_SOCKET=str(redis))
            apps[mode] = running.enter_context(closing(app))
            rate(app, mode, "new")  # Warm-up.
        for _ in range(options.rounds):
            for (mode, keys), measured in rates.items():
                if mode in apps:
                    measured.append(rate(apps[mode], mode, keys))
    return [f"{median(each):,.0f} ({min(each):,.0f} to {max(each):,.0f})" if each else "" for each in rates.values()]


parser = argparse.ArgumentParser(description=__doc__)
for option, default in {"--seconds": 2, "--rounds": 3, "--connections": 8}.items():
    parser.add_argument(option, type=int, default=default)
options = parser.parse_args()

with tempfile.TemporaryDirectory() as folder:
    socket = Path(folder, "redis")
    command = ["redis-server", "--port", "0", "--unixsocket", socket, "--save", ""]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.DEVNULL) as server:
        try:
            until(socket.exists)
            print(f"Requests per second, median and range of {options.rounds} rounds of {options.seconds} s:\n")
            print(f"| Framework | {' | '.join(COLUMNS)} |\n|---|{'---|' * len(COLUMNS)}")
            for framework in MODULES:
                print(f"| {framework} | {' | '.join(row(framework, socket))} |", flush=True)
        finally:
            server.terminate()
