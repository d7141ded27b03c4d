"""The rows of the README's table in which the database or the process fails, and deployments."""

import re
import signal
import uuid

import pytest
from customers import CREDITS, ESTIMATE, Customer
from faults import PATIENCE, connect, count, expire_leases, paused, stopped_server, trigger, until, value, waiting
from mocks import COST, Script


def wait_until_recorded(admin, customer):
    pending = f"idempotency.idempotency_record WHERE scope = '{customer.account}' AND state = 'pending'"
    until(lambda: not count(admin, pending))


def failing_settlements(admin, when="true"):
    return trigger(admin, "hold", f"IF NEW.cost > 0 THEN IF {when} THEN RAISE disk_full; END IF; END IF")


def test_settlement_survives_a_restart_of_the_database(customer, client):
    script = Script(pause_after=2)
    request = client.decide(customer.start(script))
    with stopped_server():
        script.resume.set()
        if client.stays:
            request.wait_for_lines(script.pieces)
        assert customer.send("/statement", method="GET").read().problem == 500
    if client.stays:
        assert not request.read().is_cut
    with connect() as admin:  # Under load, an earlier retry could find the lease expired.
        wait_until_recorded(admin, customer)
    retry = customer.retry(script)
    assert retry.is_replay
    assert retry.text == script.output
    assert customer.paid() == COST


def test_failed_settlement_is_tried_again(admin, customer):
    admin.execute("DROP SEQUENCE IF EXISTS writes")
    with failing_settlements(admin, "nextval('writes') = 1"):
        assert not customer.retry(Script()).is_cut
        assert value(admin, "SELECT last_value FROM writes") == 2
    assert customer.paid() == COST


def test_connection_lost_during_the_hold_is_free(admin, customer):
    script = Script()
    with paused(admin, "hold"):
        request = customer.generate(script)
        until(lambda: waiting(admin))
        admin.execute("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE wait_event = 'advisory'")
        assert request.read().problem == 500
    assert customer.retry(script).text == script.output
    assert customer.paid() == COST


@pytest.fixture
def unsettled(admin, edited, client):
    """A customer and a call whose settlement has failed for good, and the statement in the log."""
    customer, script = Customer(edited("one settlement")), Script(pause_after=2)
    pattern = rf"could not charge call \S+: (SELECT settle\({customer.account}, '[\w-]+', {COST}\))"
    with failing_settlements(admin):
        request = client.decide(customer.start(script))
        script.resume.set()
        logged = until(lambda: re.search(pattern, customer.service.log))
    if client.stays:
        assert request.read().is_cut
    return customer, script, logged[1]


def test_unsettled_call_runs_again(unsettled):
    customer, script, _ = unsettled
    assert customer.retry(script).text == script.output
    assert script.runs == 2
    assert customer.paid() == COST


def test_logged_statement_charges_an_unsettled_call(admin, unsettled):
    customer, script, statement = unsettled
    admin.execute(statement)
    assert customer.retry(script).problem == 410
    assert customer.paid() == COST


def test_call_that_a_crash_interrupts_is_free(admin, service, another, client):
    """The balance covers only one hold."""
    customer, script, victim = Customer(service, ESTIMATE), Script(pause_after=2), another()
    client.decide(customer.start(script, service=victim))
    victim.kill()
    assert customer.statement()["held"] == ESTIMATE
    expire_leases(admin)
    assert customer.retry(script).text == script.output
    assert customer.paid(ESTIMATE) == COST


def test_crash_after_the_settlement_gives_410(admin, customer, another, client):
    script, victim = Script(pause_after=2), another()
    with paused(admin, "hold", at_commit=True, when="NEW.cost > 0"):
        client.decide(customer.start(script, service=victim))
        script.resume.set()
        until(lambda: waiting(admin))
        victim.kill()
    expire_leases(admin)
    assert customer.retry(script).problem == 410
    assert customer.paid() == COST
    assert customer.retry(script, "new").text == script.output
    assert customer.paid() == 2 * COST


def test_shutdown_finishes_a_running_call(customer, another, client):
    script, old = Script(pause_after=2), another()
    request = client.decide(customer.start(script, service=old))
    old.begin_shutdown()
    script.resume.set()
    if client.stays:
        assert request.read().text == script.output
    assert old.process.wait(PATIENCE) in (0, -signal.SIGTERM)  # uvicorn raises the signal again.
    assert customer.statement()["balance"] == CREDITS - COST
    assert customer.retry(script).is_replay


@pytest.mark.parametrize(("framework", "edition"), [("fastapi", "sql_edition")])
def test_shutdown_settles_a_canceled_stream(admin, customer, another):
    """At the attempt's time limit, the adapter reveals the disconnect, and Starlette cancels the stream."""
    script, old = Script(pause_after=2), another(edit="short attempts")

    def start():
        """Under load, the limit can pass before the hold, and then that key does not run again."""
        request = customer.generate(script, str(uuid.uuid4()), old)
        return request.wait_for_lines(2) and request

    until(start).connection.close()
    wait_until_recorded(admin, customer)
    old.begin_shutdown()
    script.resume.set()
    old.process.wait(PATIENCE)
    assert customer.statement()["balance"] == CREDITS - COST


def test_call_outlasts_its_client_by_more_than_a_lease(admin, customer, edited):
    script = Script(pause_after=2)
    request = customer.start(script, service=edited("short lease"))
    request.wait_for_lines(2)
    request.connection.close()
    later = value(admin, "SELECT now() + interval '1.5 seconds'")
    until(lambda: value(admin, "SELECT now() > %s", later))
    script.resume.set()
    assert customer.paid() == COST
    # Under load, an earlier retry could find the short lease expired.
    wait_until_recorded(admin, customer)
    assert customer.retry(script).is_replay


@pytest.mark.each_edition
def test_run_that_stalls_in_the_call_cannot_charge(admin, customer):
    script = Script(pause_after=2)
    stale = customer.start(script)

    def take_over():
        expire_leases(admin)
        return (response := customer.generate(script).read()).status != 409 and response

    assert until(take_over).text == script.output
    script.resume.set()
    assert stale.read().is_cut
    assert customer.paid() == COST
    assert customer.retry(script).is_replay


def test_run_that_stalls_before_its_hold_leaves_the_live_hold(admin, customer, edited):
    """A trigger delays the first run's hold, and its process is stopped until the second run is streaming."""
    script, stalled = Script(pause_after=2), edited("short lease")
    admin.execute("""
        CREATE SEQUENCE holds;
        CREATE FUNCTION stall() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER AS $$ BEGIN
            PERFORM pg_advisory_xact_lock_shared(1) WHERE nextval('holds') = 1; RETURN NULL; END $$;
        CREATE TRIGGER stall BEFORE UPDATE ON hold EXECUTE FUNCTION stall();
        SELECT pg_advisory_lock(1)""")
    try:
        stale = customer.generate(script, service=stalled)
        until(lambda: waiting(admin))
        stalled.process.send_signal(signal.SIGSTOP)
        live = customer.start(script)
    finally:
        stalled.process.send_signal(signal.SIGCONT)
        admin.execute("SELECT pg_advisory_unlock(1); DROP FUNCTION stall CASCADE; DROP SEQUENCE holds")
    assert stale.read().problem == 503
    assert customer.statement()["held"] == ESTIMATE
    script.resume.set()
    assert not live.read().is_cut
    assert script.runs == 1
    assert customer.paid() == COST
