"""Deployments of the example applications, and their recovery jobs."""

import json
import os
import re
import signal
import subprocess
import sys
import uuid
from collections import Counter
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, suppress

import pytest
from support import EXAMPLES, FRAMEWORKS, LONG, Client, Example, expire_leases, receive, until

pytestmark = [pytest.mark.once, pytest.mark.slow, pytest.mark.direct]

# One framework for each package, with its job.
JOBS = {
    "flask": [sys.executable, "recover.py"],
    "express": ["node", "dist/recover.js"],
    "axum": [f"{os.environ.get('AXUM_PROGRAMS')}/axum-recover"],
}
HAS_BEGUN = "SELECT FROM payments WHERE order_id = %s"
RUNNING = "SELECT FROM idempotency.idempotency_record WHERE scope = %s AND state = 'pending' AND lease_until > now()"


@pytest.fixture(scope="session")
def operator(database):
    """A role with only the privileges that examples/http/README.md gives the job."""
    role = f"recovery_{uuid.uuid4().hex}"
    database.execute(f"""
        CREATE ROLE {role} LOGIN;
        SET LOCAL ROLE owner;
        GRANT USAGE ON SCHEMA idempotency TO {role};
        SELECT idempotency.grant_idempotency('{role}', 'operate', scopes => '{{*}}');
        GRANT SELECT ON orders TO {role};  -- for the tests' trigger break_payment
        GRANT SELECT, UPDATE ON payments TO {role}""")
    return role


@pytest.fixture
def recover(app, provider, operator):
    """Returns a function that runs the job, and returns its counts that are not zero."""

    def recover():
        environment = os.environ | {"PGUSER": operator, "PROVIDER_URL": provider.url}
        output = subprocess.check_output(JOBS[app.framework], cwd=EXAMPLES, env=environment, text=True, timeout=600)
        [line] = [line for line in output.splitlines() if line.startswith("charge:v1")]
        counts = json.loads(line.removeprefix("charge:v1"))
        return {name.replace("runAgain", "run_again"): count for name, count in counts.items() if count}

    return recover


def age(client, interval):
    """Moves the customer's records into the past."""
    with client.database.transaction():
        client.database.execute("SET LOCAL session_replication_role = replica")  # A trigger protects the history.
        for table, columns in ("record", "created_at completed_at lease_until"), ("attempt_history", "happened_at"):
            changes = ", ".join(f"{column} = {column} - interval '{interval}'" for column in columns.split())
            update = f"UPDATE idempotency.idempotency_{table} SET {changes} WHERE scope = %s"
            client.database.execute(update, [client.name])


def attention(client):
    query = "SELECT kind FROM idempotency.idempotency_attention WHERE scope = %s"
    return Counter(kind for (kind,) in client.database.execute(query, [client.name]))


@pytest.mark.parametrize("name", [name for name in FRAMEWORKS if name in JOBS or LONG])
def test_rolling_restart_leaves_no_key_unknown(name, database, provider, generator):
    """Stops each instance in turn. Clients give up without a retry, which could hide a lost outcome."""

    def request(instance, order):
        client = Client(instance, database)
        client.name = customer.name
        return client.start("/payments", {"order": order, "cents": 100}, key=str(order))

    def pay(instance, order, patience):
        with suppress(OSError), closing(request(instance, order)) as connection:
            connection.sock.settimeout(patience)
            return receive(connection).status

    def load(targets, count, patience=None):
        """By default, each client times out after a random time."""
        for order in customer.new_orders(count):
            timeout = patience or generator.uniform(0.01, 0.2)
            clients.append(threads.submit(pay, generator.choice(targets), order, timeout))
        return clients[-count:]

    def leave_during_the_charge(instance):
        wait(clients)
        # Requests whose clients have left can still be queued, and would occupy every thread during the pause.
        assert load([instance], 1, patience=120)[0].result() == 201
        until(lambda: not database.execute(RUNNING, [customer.name]).rowcount)
        provider.responding.clear()
        for order in customer.new_orders(3):
            with closing(request(instance, order)):
                until(lambda order=order: database.execute(HAS_BEGUN, [order]).rowcount)

    def start():
        instance = stack.enter_context(closing(Example(name, PROVIDER_URL=provider.url)))
        stack.callback(lambda: print(instance.output()))
        return instance

    def stop(instance):
        instance.process.terminate()
        wait(clients)
        with suppress(subprocess.TimeoutExpired):
            instance.process.wait(0.5)  # It has no clients left, so it exits now unless it waits for its attempts.
        provider.responding.set()
        # Uvicorn raises the signal again after its shutdown.
        assert instance.process.wait(120) == (-signal.SIGTERM if name == "fastapi" else 0)

    customer, clients, count = Client(None, database), [], 50 if LONG else 16
    with ExitStack() as stack, ThreadPoolExecutor(8) as threads:
        instances = [start(), start()]
        for is_replaced in [True] * (4 if LONG else 1) + [False] * 2:
            instances += [start()] if is_replaced else []
            old = instances.pop(0)
            served = load([old], 8, patience=120)
            load([old, *instances], count)
            assert {each.result() for each in served} == {201}
            leave_during_the_charge(old)
            load([old, *instances], count)
            stop(old)
    assert {each.result() for each in clients} <= {201, 503, None}

    # A package may free the key of a client that has left before its handler began.
    expire_leases(customer)
    query = "SELECT count(*) FROM idempotency.idempotency_record WHERE scope = %s AND http_status = 201"
    assert (attention(customer), *database.execute(query, [customer.name]).fetchone()) == ({}, len(provider.calls))
    assert customer.charges() == provider.charges


@pytest.mark.only(*JOBS)
def test_job_resolves_a_bad_deployment(client, app, database, provider, recover):
    def pay(orders, cents):
        with ThreadPoolExecutor(4) as threads:
            return Counter(threads.map(lambda order: client.pay(order, cents, str(order)).status, orders))

    unrecorded, lost, uncharged, killed = map(client.new_orders, (200, 50, 45, 5))
    database.execute("UPDATE orders SET item = 'payment fails' WHERE id = ANY (%s)", [unrecorded])
    assert pay(unrecorded, 100) + pay(lost, 500) + pay(uncharged, 503) == {500: 295}
    provider.responding.clear()
    with ExitStack() as connections:
        for order in killed:
            connections.enter_context(
                closing(client.start("/payments", {"order": order, "cents": 100}, key=str(order)))
            )
        until(lambda: len(provider.calls) == 300)
        app.kill_and_restart()
    provider.responding.set()
    until(lambda: len(provider.charges) == 255)
    expire_leases(client)
    database.execute("UPDATE orders SET item = 'lamp' WHERE customer = %s", [client.name])
    assert (attention(client), client.charges()) == ({"stale": 300}, {})

    assert recover() == {}, "the keys are too young"
    age(client, "1 hour")
    assert recover() == {"recovered": 255, "run_again": 45}
    assert (attention(client), client.charges(), len(provider.calls)) == ({}, provider.charges, 300)

    # Some clients return.
    replay = client.pay(lost[0], 500, str(lost[0]))
    [(charge,)] = database.execute("SELECT charge FROM payments WHERE order_id = %s", [lost[0]])
    assert (replay.status, replay.replayed, json.loads(replay.body)) == (201, True, {"charge": charge})
    assert pay(uncharged[:5], 503) == {201: 5}

    # The job abandons the other keys after the retention, which frees their orders.
    assert client.pay(uncharged[-1], key="second").status == 409
    [reserved] = re.findall(r"```sql\n(.*?)```", (EXAMPLES / "README.md").read_text(), re.DOTALL)
    assert {order for (order,) in database.execute(reserved)} & {*lost, *uncharged} == set(uncharged[5:])
    age(client, "91 days")
    assert recover() == {"abandoned": 40}
    assert client.pay(uncharged[-1], key="third").status == 201
    assert (attention(client), client.charges(), len(provider.charges)) == ({}, provider.charges, 261)
