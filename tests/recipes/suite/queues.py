"""Runs the workers of examples/jobs, unchanged, on Celery and BullMQ. JOBS_DIST names their compiled TypeScript."""

import json
import os
import re
import signal
import subprocess
import sys
from abc import ABC, abstractmethod
from contextlib import suppress
from pathlib import Path

import celery
from faults import PATIENCE
from manual import ROOT
from redis import Redis

EXAMPLE = ROOT / "examples/jobs"
DIST = os.environ.get("JOBS_DIST", f"{ROOT}/target/conformance/node/tree/examples/jobs/dist")


class Queue(ABC):
    """A queue with one worker, which runs one email at a time."""

    command: list[str]

    def __init__(self, folder: Path) -> None:
        self.folder, self.log, self.socket = folder, folder / "log", str(folder / "redis")
        self.redis = Redis(unix_socket_path=self.socket)
        self.environment: dict[str, str] = {}
        self.worker: subprocess.Popen[bytes] | None = None
        self.log.touch()

    def start(self) -> None:
        if not self.worker:
            with self.log.open("a") as log:
                options = {"cwd": self.folder, "env": os.environ | self.environment, "stdout": log, "stderr": log}
                self.worker = subprocess.Popen(self.command, process_group=0, **options)

    def stop(self) -> int:
        """Waits for a worker that has received SIGTERM, and returns its exit status."""
        status = self.worker.wait(PATIENCE)
        self.kill()
        return status

    def kill(self) -> None:
        """Kills all of the worker's processes, and skips the time that the queue takes to notice."""
        if self.worker:
            with suppress(ProcessLookupError):
                os.killpg(self.worker.pid, signal.SIGKILL)
            self.worker.wait()
            self.worker = None
            self.expire_deliveries()

    def kill_job(self) -> None:
        """Kills only the process that runs the job."""
        self.kill()

    def close(self) -> None:
        self.kill()

    @abstractmethod
    def expire_deliveries(self) -> None: ...

    @abstractmethod
    def add(self, job: str, order: dict[str, object], only_waits: bool = False) -> None:
        """Enqueues an order, even if its ID was used before. `only_waits` says that it needs no retry but to wait."""

    @abstractmethod
    def resend(self, job: str, mail: dict[str, str]) -> None:
        """Runs a failed email job again, as the page tells an operator to."""

    @abstractmethod
    def outcome(self, job: str) -> str | None:
        """Returns "succeeded", "failed" or "retrying", or None if no delivery has ended yet."""

    @abstractmethod
    def drain(self) -> bool:
        """Makes delayed jobs due, where the queue can, and returns whether it is empty."""


class Celery(Queue):
    OUTCOMES = {"succeeded": "succeeded", "raised": "failed", "retry": "retrying"}
    ARGUMENTS = "--app worker --config settings worker --concurrency 1 --loglevel info"
    command = [sys.executable, "-m", "celery", *ARGUMENTS.split(), "--without-mingle", "--without-gossip"]

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        # Celery itself loses a message if it is killed while it fetches one from Redis, so it must not prefetch.
        (folder / "settings.py").write_text("worker_prefetch_multiplier = 1\nworker_lost_wait = 0.1\n")
        url, path = f"redis+socket://{self.socket}", os.pathsep.join([str(EXAMPLE), *sys.path])
        self.environment = {"CELERY_BROKER_URL": url, "PYTHONPATH": path}
        self.producer = celery.Celery(broker=url, set_as_current=False)
        self.enqueued_at: dict[str, int] = {}

    def kill_job(self) -> None:
        os.kill(int(subprocess.check_output(["pgrep", "-P", str(self.worker.pid)])), signal.SIGKILL)

    def close(self) -> None:
        super().close()
        self.producer.close()

    def expire_deliveries(self) -> None:
        self.redis.zunionstore("unacked_index", {"unacked_index": 0})
        self.redis.delete("unacked_mutex")

    def add(self, job: str, order: dict[str, object], only_waits: bool = False) -> None:
        self.send("worker.place_order", job, order)

    def resend(self, job: str, mail: dict[str, str]) -> None:
        self.send("worker.send_mail", job, {"mail": mail})

    def send(self, task: str, job: str, arguments: dict[str, object]) -> None:
        self.enqueued_at[job] = len(self.log.read_text())
        self.producer.send_task(task, kwargs=arguments, task_id=job)

    def outcome(self, job: str) -> str | None:
        start = max(at for name, at in self.enqueued_at.items() if job.startswith(name))
        events = re.findall(rf"\[{job}\] (succeeded|raised|retry)", self.log.read_text()[start:])
        return self.OUTCOMES[events[-1]] if events else None

    def drain(self) -> bool:
        return not self.redis.exists("celery", "unacked")


class BullMQ(Queue):
    command = ["node", f"{DIST}/worker.js"]

    def __init__(self, folder: Path) -> None:
        super().__init__(folder)
        self.environment = {"REDIS_URL": self.socket}
        command = ["node", Path(__file__).with_name("bullmq_client.mjs"), DIST]
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}
        self.client = subprocess.Popen(command, env=os.environ | self.environment, **pipes)

    def call(self, *command: object) -> object:
        print(json.dumps(command), file=self.client.stdin, flush=True)
        return json.loads(self.client.stdout.readline())

    def close(self) -> None:
        super().close()
        self.client.kill()
        self.client.communicate()

    def expire_deliveries(self) -> None:
        for queue in "bull:orders", "bull:mails":
            self.redis.delete(f"{queue}:stalled-check")
            for job in self.redis.lrange(f"{queue}:active", 0, -1):
                self.redis.delete(f"{queue}:{job.decode()}:lock")
                self.redis.sadd(f"{queue}:stalled", job)

    def add(self, job: str, order: dict[str, object], only_waits: bool = False) -> None:
        # BullMQ ignores a new job while it keeps an old one with the same ID.
        for old in job, f"{job}-mail-0", f"{job}-mail-1":
            self.call("remove", old)
        self.call("add", job, order, {"attempts": 1} if only_waits else {})

    def resend(self, job: str, mail: dict[str, str]) -> None:
        self.call("retry", job)

    def outcome(self, job: str) -> str | None:
        return self.call("outcome", job)

    def drain(self) -> bool:
        self.call("promote")
        return not self.call("unfinished")
