"""docs/external-calls.md and docs/recovery.md: workers that record and take over attempts, and verdicts by hand."""

import re
from functools import partial

import psycopg
import pytest
from faults import connect, count, expire_leases, failing, lost_commit_reply, overlap, value
from manual import ROOT, Recipe, run
from pg_idempotency import attempt, consume, once

PAGE = "external-calls.md"
EXAMPLE = ROOT / "examples/sql-attempts/README.md"
WORKER = Recipe(PAGE, "A payment through a provider")
OUTBOX = Recipe(PAGE, "An outbox")
KEY = "'shop-7', 'collect:v1', 'order-1/1'"
BEGIN = f"""SELECT token FROM idempotency.begin_attempt({KEY}, '{{"card": "a"}}') \\gset"""
EXPIRE = "UPDATE idempotency.idempotency_record SET lease_until = now()"


@pytest.fixture
def shop(database):
    WORKER.define(database)
    return database


def record(connection, variables):
    """Runs the worker's step 3 for the first try, without BEGIN and COMMIT."""
    steps = WORKER.between("INSERT INTO payment", "complete_attempt")
    run(connection, [step.replace("'shop-7', 'collect:v1', 'order-1'", KEY) for step in steps], variables)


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
        outcome = attempt(connection, "shop-7", "collect:v1", "order-1/1", {}, charge, record=write)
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


@pytest.fixture
def verdict(database: psycopg.Connection) -> str:
    """The page's verdict, of an operator who has read the token of a crashed request."""
    recipe = Recipe("recovery.md", "Reconcile by hand")
    variables = run(database, recipe.between("begin_attempt", "reconcile_attempt")[:-1])
    return recipe.find("reconcile_attempt").replace(":'token'", f"'{variables.get('token')}'")


def test_repeated_verdict_shows_the_replay(database: psycopg.Connection, verdict: str) -> None:
    assert [database.execute(verdict).fetchone() for _ in range(2)] == [("completed", False), ("completed", True)]


def test_verdict_about_an_earlier_run_fails(database: psycopg.Connection, verdict: str) -> None:
    key = "'ada', 'http:v1', 'k-1'"
    database.execute(f"SELECT idempotency.reconcile_attempt({key}, 'retry', 'another operator')")
    database.execute(f"""SELECT idempotency.begin_attempt({key}, '{{"path": "/bookings"}}')""")
    expire_leases(database)
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        database.execute(verdict)


def test_payment_recipe_has_a_separate_operation(shop: psycopg.Connection) -> None:
    run(shop, OUTBOX.define(shop).between("run_sql_once", "begin_attempt"))
    shop.execute("CREATE TABLE orders (id integer PRIMARY KEY, customer text, cents integer)")
    shop.execute((ROOT / "examples/http/payments/schema.sql").read_text())
    assert count(shop, "recovery_jobs JOIN idempotency.idempotency_operations USING (operation) WHERE repeatable") == 0
    assert count(shop, "recovery_jobs JOIN idempotency.idempotency_keys USING (operation)") == 0


def test_two_operators_decide_once(database, verdict):
    second = overlap(database, lambda one: one.execute(verdict), lambda two: two.execute(verdict.replace("AB", "CD")))
    assert isinstance(second.exception(), psycopg.errors.ObjectNotInPrerequisiteState)
    stored = "SELECT response FROM idempotency.find_attempt('ada', 'http:v1', 'k-1')"
    assert value(database, stored) == {"booking": "AB12"}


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
    recipe = OUTBOX.define(database)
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
    recipe, charged = OUTBOX.define(database), []
    keys = ["crash_after_call", "crash_before_attempt", "outage", "lost_commit_reply", "none"]
    faults = set(keys)
    for key in keys:
        database.execute(recipe.find("run_sql_once").replace("k-1", key).replace("500", f'500, "name": "{key}"'))

    def work():
        row = run(database, [recipe.find("UPDATE outbox")])
        key = row["request"]["name"]
        fault = key in faults and key
        faults.discard(key)
        if fault == "crash_before_attempt":
            return
        row = run(database, [recipe.find("begin_attempt")], row)
        if row["state"] != "acquired":
            return
        if fault == "outage":
            release = "SELECT idempotency.release_attempt(:'scope', 'collect:v1', :'request_key', :'token')"
            run(database, [release], row)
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
    [left] = database.execute("SELECT * FROM outbox")
    assert left.request["name"] == "crash_after_call"
    assert value(database, "SELECT array_agg(request_key) FROM idempotency.idempotency_attention") == [left.request_key]


def work_on_outbox(database: psycopg.Connection) -> dict[str, object]:
    """Runs the worker on one row, which it must charge, and returns its variables."""
    row = run(database, OUTBOX.between("UPDATE outbox", "begin_attempt"))
    assert row["state"] == "acquired"
    return run(database, OUTBOX.between("BEGIN", "COMMIT"), row)


def test_outbox_charges_each_request(database: psycopg.Connection) -> None:
    """Two operations share a key, two pairs have the same concatenation, and one key has the maximum length."""
    request, charges = OUTBOX.define(database).find("run_sql_once"), set()
    keys = [("deposit:v1", "k"), ("rest:v1", "k"), ("a:v1", "23"), ("a:v12", "3"), ("rest:v1", "k" * 255)]
    for operation, key in keys:
        database.execute(request.replace("place-order:v1", operation).replace("k-1", key))
        charges.add(work_on_outbox(database)["provider_key"])
    assert (len(charges), count(database, "outbox")) == (len(keys), 0)


def test_queued_outbox_row_keeps_its_key(database: psycopg.Connection) -> None:
    """The recipe of 0.11.0 queued the plain request key, and its worker crashed after the charge."""
    OUTBOX.define(database)
    queue = """INSERT INTO outbox VALUES ('shop-7', 'order-1', '{"cents": 500}')"""
    first = run(database, [queue, *WORKER.between("configure_operation", "begin_attempt"), EXPIRE])
    assert (work_on_outbox(database)["provider_key"], count(database, "outbox")) == (first["provider_key"], 0)


def test_outbox_needs_a_current_request(database: psycopg.Connection) -> None:
    insert = re.search(r"(?s)INSERT.*(?=(\$\$|'),)", OUTBOX.define(database).find("run_sql_once"))[0]

    def enqueue(connection: psycopg.Connection) -> None:
        connection.execute(insert.replace("$1", "'{}'"))

    with pytest.raises(psycopg.errors.NotNullViolation):
        consume(database, "place-order", "job-1", None, enqueue, commit=True)
    with pytest.raises(psycopg.errors.NotNullViolation):
        enqueue(database)
    for _ in range(2):
        once(database, "shop-7", "place-order:v1", "job-1", {}, enqueue, commit=True)
    work_on_outbox(database)
    assert count(database, "outbox") == 0
