"""The TypeScript examples that call attempt(): jobs/receipts.ts on BullMQ and Redis, and http/label.ts."""

import os
import subprocess
import tempfile
import uuid
from contextlib import ExitStack, contextmanager
from pathlib import Path

import pytest
from support import HERE, configure, until

pytestmark = [pytest.mark.only("express"), pytest.mark.once, pytest.mark.direct, pytest.mark.slow]
PROGRAM = ["node", HERE / "suite/jobs.js"]


@pytest.fixture
def environment(stripe):
    return os.environ | stripe.environment


@contextmanager
def running(command, **options):
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


@pytest.mark.parametrize(("address", "labels"), [("home", 1), ("nowhere", 0)])
def test_label_is_bought_once(database, stripe, environment, address, labels):
    command = [*PROGRAM, "ship", uuid.uuid4().hex, address]
    printed = {subprocess.check_output(command, env=environment, text=True, timeout=120) for _ in range(2)}
    [label] = stripe.intents
    assert printed == {f"{label}\n" if labels else "null\n"} and stripe.calls == {"create": 1}
    assert database.execute("SELECT count(*) FROM labels WHERE label = %s", [label]).fetchone() == (labels,)


def test_email_is_sent_after_a_redelivery(database, stripe, environment):
    configure(database, "receipt:v1", repeatable=True)
    job = f"receipt-{uuid.uuid4().hex}"
    with ExitStack() as stack:
        folder = stack.enter_context(tempfile.TemporaryDirectory())
        socket = Path(folder, "redis")
        stack.enter_context(running(["redis-server", "--port", "0", "--unixsocket", socket, "--save", ""], cwd=folder))
        until(socket.exists)
        environment["REDIS_SOCKET"] = str(socket)

        def redis(*command):
            return subprocess.check_output(["redis-cli", "-s", socket, *command], text=True, timeout=120).strip()

        def worker():
            return running([*PROGRAM, "worker", job], env=environment)

        with stripe.stalled("after create") as held, worker():
            until(lambda: held)

        stack.enter_context(worker())
        until(lambda: redis("zscore", "bull:receipts:delayed", job) or redis("zscore", "bull:receipts:failed", job))
        query = "SELECT state, date_part('epoch', retry_after) FROM idempotency.find_attempt('mail', 'receipt:v1', %s)"
        state, seconds = database.execute(query, [job]).fetchone()
        assert (state, stripe.calls["create"]) == ("in_progress", 1)
        assert seconds * 1000 <= int(redis("hget", f"bull:receipts:{job}", "delay")) + 1000 <= 601_000

        # Skips the wait: the lease ends, and the job becomes due.
        database.execute("UPDATE idempotency.idempotency_record SET lease_until = now() WHERE request_key = %s", [job])
        subprocess.run([*PROGRAM, "promote", job], env=environment, check=True, timeout=120)
        result = until(lambda: redis("hget", f"bull:receipts:{job}", "returnvalue"))
        [message] = stripe.intents
        assert result == f'"{message}"' and stripe.calls == {"create": 2}
