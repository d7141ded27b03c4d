"""Deployments of the example applications, and their recovery jobs."""

import copy
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import ExitStack, closing, suppress

import pytest
from shop import JOBS, Customer, counts
from support import FRAMEWORKS, LONG, Example, attention, expire_leases, receive, until

pytestmark = [pytest.mark.once, pytest.mark.slow, pytest.mark.direct]
RUNNING = "SELECT FROM idempotency.idempotency_record WHERE scope = %s AND state = 'pending' AND lease_until > now()"


@pytest.mark.parametrize("name", [name for name in FRAMEWORKS if name in JOBS or LONG])
def test_rolling_restart_leaves_no_key_unknown(name, database, stripe, generator):
    """Stops each instance in turn. Clients give up without a retry, which could hide a lost outcome."""

    def request(instance, order):
        client = copy.copy(customer)
        client.app = instance
        return client.start_payment(order)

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
        pause.enter_context(stripe.stalled("before confirm"))
        for order in customer.new_orders(3):
            with closing(request(instance, order)):
                until(lambda order=order: order in customer.rows("open").values())

    def start():
        instance = stack.enter_context(closing(Example(name, **stripe.environment)))
        stack.callback(lambda: print(instance.output()))
        return instance

    def stop(instance):
        instance.process.terminate()
        wait(clients)
        with suppress(subprocess.TimeoutExpired):
            instance.process.wait(0.5)  # It has no clients left, so it exits now unless it waits for its attempts.
        pause.close()
        # Uvicorn raises the signal again after its shutdown.
        assert instance.process.wait(120) == (-signal.SIGTERM if name == "fastapi" else 0)

    customer, clients, count = Customer(None, database, stripe), [], 50 if LONG else 16
    with ExitStack() as stack, ThreadPoolExecutor(8) as threads, ExitStack() as pause:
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
    assert database.execute(query, [customer.name]).fetchone() == (stripe.calls["confirm"],)
    customer.assert_settled()


@pytest.mark.only(*JOBS)
def test_bad_deployment(customer, app, database, stripe):
    """The release charges each card, and then fails to record the charge. Its rollback kills five requests."""
    unrecorded, killed = map(customer.new_orders, (295, 5))
    database.execute("UPDATE orders SET item = 'payment fails' WHERE id = ANY (%s)", [unrecorded])
    assert customer.pay_all(unrecorded) == {500: 295}
    with stripe.stalled("after confirm") as held, ExitStack() as connections:
        for order in killed:
            connections.enter_context(closing(customer.start_payment(order)))
        until(lambda: len(held) == 5)
        until(lambda: attention(customer)["unknown"] == 295)
        app.kill_and_restart()
    database.execute("UPDATE orders SET item = 'lamp' WHERE customer = %s", [customer.name])
    assert (len(stripe.charges()), customer.rows("paid")) == (300, {})

    assert customer.recover() == {"recovered": 300}
    customer.assert_settled()
    stripe.forget_keys()
    assert customer.pay_all(unrecorded + killed) == {201: 300}
    assert customer.pay_all(killed, "second-{}") == {400: 5}
    assert stripe.calls == {"create": 300, "confirm": 300, "retrieve": 300, "list": 1}


@pytest.mark.only(*JOBS)
def test_provider_outage(customer, database, stripe):
    """Stripe loses responses, then returns 500, and then refuses connections."""
    lost, failed, refused = map(customer.new_orders, (4, 4, 16))
    for orders, fault in (lost, "lost"), (failed, "500 before"):
        stripe.faults = {"confirm": fault, "retrieve": "500 before"}
        assert customer.pay_all(orders) == {500: 4}
    stripe.faults.clear()
    with stripe.refusing_connections():
        assert customer.pay_all(refused) == {503: 16}
        until(lambda: not database.execute(RUNNING, [customer.name]).rowcount)
        assert attention(customer) == {"unknown": 8}
        assert customer.recover() == {"failed": 8}

    # Overlapping jobs decide each key once.
    results = [counts(job) for job in [customer.start_job() for _ in range(2)]]
    assert sum(each.get("recovered", 0) for each in results) == 8 and not any("failed" in each for each in results)
    customer.assert_settled()
    stripe.forget_keys()
    assert (customer.pay_all(lost + refused), customer.pay_all(failed)) == ({201: 20}, {402: 4})
    assert customer.pay_all(lost + failed, "second-{}") == {400: 4, 201: 4}
    customer.assert_settled()
    assert len(stripe.charges()) == 24
