"""The measured processes. Each runs one call, through the package or by hand, as the variables CALL and BY_HAND say.

A worker reads lines of JSON. An object is the next request. An array lists keys: the worker makes one call for each,
and prints how often the effect has run. An application serves POST /orders instead.
"""

import json
import os
import re
import subprocess
import sys
import time
from http.client import HTTPConnection
from pathlib import Path

from support import App

HERE = Path(__file__).parent


class Process:
    def cpu_seconds(self):
        """The user and system time of all threads. The clock's ID is what clock_getcpuclockid returns on Linux."""
        return time.clock_gettime(~self.pid << 3 | 2)

    def reset_peak_memory(self):
        Path(f"/proc/{self.pid}/clear_refs").write_text("5")

    def peak_bytes(self):
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{self.pid}/status").read_text())[1]) * 1024


class Worker(Process):
    def __init__(self, language, **environment):
        rust = [f"{environment['AXUM_PROGRAMS']}/cost"]
        command = {"python": [sys.executable, "calls.py"], "typescript": ["node", "calls.js"], "rust": rust}[language]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        self.process = subprocess.Popen(command, cwd=HERE, env=os.environ | {"PGUSER": "shop"} | environment, **pipes)
        self.pid = self.process.pid

    def ask(self, line):
        self.process.stdin.write(line + b"\n")
        self.process.stdin.flush()
        return int(self.process.stdout.readline())

    def load(self, request):
        self.ask(request)

    def call(self, keys):
        """Makes one call per key, and returns the number of effects."""
        return self.ask(json.dumps(keys).encode())

    def close(self):
        self.process.kill()
        self.process.communicate()


class Application(App, Process):
    def __init__(self, framework, **environment):
        super().__init__(framework, f"{framework}_route", HERE, **environment)
        self.connection, self.orders = HTTPConnection("127.0.0.1", self.port, timeout=120), set()

    def command(self):
        """No server closes an idle connection."""
        uvicorn = f"-m uvicorn --log-level=warning --timeout-keep-alive=3600 --port={self.port} {self.module}:app"
        return {
            "fastapi": [sys.executable, *uvicorn.split()],
            "django": [*super().command(), "--keep-alive=3600"],
            "express": super().command(),
            "axum": [f"{self.environment['AXUM_PROGRAMS']}/cost"],
        }[self.name]

    @property
    def pid(self):
        """Gunicorn serves requests in a child process."""
        children = Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text()
        return int(children) if self.name == "django" else self.process.pid

    def load(self, request):
        self.request = request

    def call(self, keys):
        """Sends one request per key, and returns the number of new orders."""
        known = len(self.orders)
        for key in keys:
            headers = {"Content-Type": "application/json", "Idempotency-Key": key}
            self.connection.request("POST", "/orders", self.request, headers)
            response = self.connection.getresponse()
            assert response.status == 201, (response.read(), self.output())
            self.orders.add(json.load(response)["id"])
        return len(self.orders) - known
