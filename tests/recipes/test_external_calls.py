"""docs/external-calls.md and docs/recovery.md: workers that record and take over attempts, and verdicts by hand."""

from functools import partial

import psycopg
import pytest
from faults import connect, count, expire_leases, failing, lost_commit_reply, overlap, value
from manual import ROOT, Recipe, run
from pg_idempotency import attempt

PAGE = "external-calls.md"
EXAMPLE = ROOT / "examples/sql-attempts/README.md"
WORKER = Recipe(PAGE, "A payment through a provider")
KEY = "'shop-7', 'charge:v1', 'order-1/1'"
BEGIN = f"""SELECT token FROM idempotency.begin_attempt({KEY}, '{{"card": "a"}}') \\gset"""
EXPIRE = "UPDATE idempotency.idempotency_record SET lease_until = now()"


@pytest.fixture
def shop(database):
    WORKER.define(database)
    return database


def record(connection, variables):
    """Runs the worker's step 3 for the first try, without BEGIN and COMMIT."""
    steps = WORKER.between("INSERT INTO payment", "complete_attempt")
    run(connection, [step.replace("'shop-7', 'charge:v1', 'order-1'", KEY) for step in steps], variables)


def state_of_first_try(database):
    return value(database, f"SELECT (SELECT state FROM idempotency.find_attempt({KEY}))")


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
def test_two_calls_record_a_payment_once(shop, end):
    finish = partial(record, variables=run(shop, [BEGIN]))
    overlap(shop, finish, finish, end).result()
    assert (count(shop, "payment"), count(shop, "receipt"), state_of_first_try(shop)) == (1, 1, "completed")


def test_failed_write_then_lost_reply(shop):
    variables = run(shop, [BEGIN])

    def finish():
        with psycopg.connect() as connection:
            record(connection, variables)

    with failing(shop, "payment"), pytest.raises(psycopg.errors.DiskFull):
        finish()
    assert state_of_first_try(shop) == "in_progress"
    with lost_commit_reply(), pytest.raises(psycopg.OperationalError):
        finish()
    finish()
    assert (count(shop, "payment"), count(shop, "receipt"), state_of_first_try(shop)) == (1, 1, "completed")


def test_webhook_arrives_before_the_packages_record(shop):
    def charge(current):
        write(shop, None)  # As the handler of a webhook would.
        return {"charge": "ch_1"}

    def write(connection, response):
        connection.execute(WORKER.find("INSERT INTO payment"))

    with psycopg.connect() as connection:
        outcome = attempt(connection, "shop-7", "charge:v1", "order-1/1", {}, charge, record=write)
    assert (outcome.response, count(shop, "receipt")) == ({"charge": "ch_1"}, 1)


def test_replaced_worker_writes_nothing(shop):
    variables = run(shop, [BEGIN])
    successor = run(shop, [EXPIRE, BEGIN])
    with pytest.raises(psycopg.errors.InvalidParameterValue), shop.transaction():
        record(shop, variables)
    assert count(shop, "payment") == 0
    with shop.transaction():
        record(shop, successor)
    assert (count(shop, "payment"), count(shop, "receipt"), state_of_first_try(shop)) == (1, 1, "completed")


def test_two_workers_claim_an_attempt_once(database):
    recipe = Recipe(EXAMPLE, "Take over from a crashed worker").define(database)
    first = run(database, [BEGIN.replace("token", "provider_key"), EXPIRE])
    claim, claimed = recipe.find("claim_stale_attempts").removesuffix("\\gset"), []

    def work(connection):
        claimed.extend(connection.execute(claim))

    overlap(database, work, work).result()
    assert [(each.state, each.provider_key) for each in claimed] == [("acquired", first["provider_key"])]


def test_worker_backs_off_and_stops(database):
    recipe = Recipe(EXAMPLE, "Take over from a crashed worker").define(database)
    first = run(database, [BEGIN.replace("token", "provider_key")])
    claim, back_off = recipe.find("claim_stale_attempts"), recipe.find("renew_attempt").replace("1 second", "1 hour")
    for number in range(2, 11):
        expire_leases(database)
        claimed = run(database, [claim, back_off])
        assert (claimed["attempt"], claimed["provider_key"]) == (number, first["provider_key"])
        assert count(database, "idempotency.claim_stale_attempts(10)") == 0
        assert count(database, f"idempotency.find_attempt({KEY}) WHERE lease_until > now() + '3 hours'") == (
            number < 10
        )
    assert state_of_first_try(database) == "unknown"


def test_two_operators_decide_once(database):
    recipe = Recipe("recovery.md", "Reconcile by hand")
    run(database, recipe.between("begin_attempt", "pg_sleep"))
    verdict = recipe.find("reconcile_attempt")
    second = overlap(database, lambda one: one.execute(verdict), lambda two: two.execute(verdict.replace("AB", "CD")))
    assert isinstance(second.exception(), psycopg.errors.ObjectNotInPrerequisiteState)
    stored = "SELECT response FROM idempotency.find_attempt('ada', 'http:v1', 'k-1')"
    assert value(database, stored) == {"booking": "AB12"}


def test_verdict_for_an_outage_skips_running_requests(database):
    recipe = Recipe("recovery.md", "Reconcile by hand")
    crash, verdict = recipe.find("begin_attempt"), recipe.find("WITH outage")
    database.execute(crash.replace("1 millisecond", "1 hour"))
    database.execute(f"{EXPIRE} WHERE request_key <> 'k-1'")
    assert [[row.request_key for row in database.execute(verdict)] for _ in range(2)] == [["k-2", "k-3"], []]


def test_next_worker_resumes_after_a_crash(database):
    recipe = Recipe(EXAMPLE, "Checkpoints").define(database)
    variables = run(database, recipe.between("begin_attempt", "checkpoint_attempt"))
    resume = recipe.find("recovery_point")
    assert value(database, resume) == "in_progress"
    expire_leases(database)
    assert database.execute(resume).fetchone() == ("acquired", "labelled", {"label": "L-77"})
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        run(database, [recipe.find("checkpoint_attempt")], variables)


@pytest.mark.parametrize("repeatable", [True, False])
def test_outbox_worker_crashes(database, repeatable):
    recipe = Recipe(PAGE, "An outbox").define(database)
    run(database, [WORKER.find("configure_operation")] * repeatable + [recipe.find("run_sql_once")])
    take = recipe.between("UPDATE outbox", "begin_attempt")
    first = run(database, take)
    assert (first["state"], run(database, take)["state"]) == ("acquired", "in_progress")
    expire_leases(database)
    second = run(database, take)
    if repeatable:
        assert (second["state"], second["provider_key"]) == ("acquired", first["provider_key"])
        for _ in range(2):
            run(database, recipe.between("BEGIN", "COMMIT"), second)
        database.execute(recipe.find("run_sql_once"))
        assert count(database, "outbox") == 0
    else:
        assert (second["state"], count(database, "outbox")) == ("unknown", 1)


def test_outbox_is_emptied_despite_faults(database):
    """Each row is named after the fault of its first try. The unknown row comes first, and must not block the rest."""
    recipe, charged = Recipe(PAGE, "An outbox").define(database), []
    keys = ["crash_after_call", "crash_before_attempt", "outage", "lost_commit_reply", "none"]
    faults = set(keys)
    for key in keys:
        database.execute(recipe.find("run_sql_once").replace("k-1", key))

    def work():
        row = run(database, [recipe.find("UPDATE outbox")])
        key = row["request_key"]
        fault = key in faults and key
        faults.discard(key)
        if fault == "crash_before_attempt":
            return
        row = run(database, [recipe.find("begin_attempt")], row)
        if row["state"] != "acquired":
            return
        if fault == "outage":
            run(database, ["SELECT idempotency.release_attempt(:'scope', 'charge:v1', :'request_key', :'token')"], row)
            return
        charged.append(key)
        if fault == "crash_after_call":
            expire_leases(database)
        elif fault == "lost_commit_reply":
            with lost_commit_reply(), pytest.raises(psycopg.OperationalError), connect() as connection:
                run(connection, recipe.between("BEGIN", "COMMIT"), row)
        else:
            run(database, recipe.between("BEGIN", "COMMIT"), row)

    for _ in keys * 2:
        work()
    assert sorted(charged) == sorted(keys)
    for table in "outbox", "idempotency.idempotency_attention":
        assert value(database, f"SELECT array_agg(request_key) FROM {table}") == ["crash_after_call"]
