"""docs/external-calls.md and docs/second-cards.md: workers and webhooks, with an attempt in each state."""

import psycopg
import pytest
from faults import count, expire_leases, failing, lost_commit_reply, overlap, value
from manual import Recipe, run
from pg_idempotency import attempt
from psycopg.types.json import Jsonb

PAGE = "external-calls.md"
WORKER = Recipe(PAGE, "A payment through a provider")
KEY = "'shop-7', 'charge:v1', 'order-1/1'"
RELEASE = f"SELECT idempotency.release_attempt({KEY}, :'token')"
RETRY = f"SELECT idempotency.retry_attempt({KEY}, :'token')"
UNKNOWN = f"SELECT idempotency.mark_attempt_unknown({KEY}, :'token')"
REFUSE = f"SELECT idempotency.refuse_attempt({KEY}, :'token', '{{}}', 402)"
COMPLETE = f"""SELECT idempotency.complete_attempt({KEY}, :'token', '{{"charge": "ch_1"}}')"""
BEGIN = f"""SELECT token FROM idempotency.begin_attempt({KEY}, '{{"card": "a"}}') \\gset"""
VERDICT = f"SELECT idempotency.reconcile_attempt({KEY}, 'retry', 'not found')"
EXPIRE = "UPDATE idempotency.idempotency_record SET lease_until = now()"
ONCE_ONLY = """SELECT idempotency.configure_operation('charge:v1', '{"repeatable": null, "repeatable_for": null}')"""
# The statements that put the first try into each state.
STATES = {
    "unused": [],
    "running": [BEGIN],
    "expired": [BEGIN, EXPIRE],
    "unknown": [BEGIN, UNKNOWN],
    "released": [BEGIN, RELEASE],
    "retried": [BEGIN, RETRY],
    "retried_then_released": [BEGIN, RETRY, BEGIN, RELEASE],
    "retried_then_unknown": [BEGIN, RETRY, ONCE_ONLY, BEGIN],
    "retry_verdict": [BEGIN, UNKNOWN, VERDICT],
    "retry_verdict_with_new_key": [BEGIN, UNKNOWN, VERDICT.replace(")", ", new_provider_key => true)")],
    "retry_verdict_then_released": [BEGIN, UNKNOWN, VERDICT, BEGIN, RELEASE],
    "retry_verdict_then_retried": [BEGIN, UNKNOWN, VERDICT, BEGIN, RETRY],
    "abandoned": [BEGIN, RELEASE, f"SELECT idempotency.abandon_request({KEY})"],
    "refused": [BEGIN, REFUSE],
    "completed": [BEGIN, COMPLETE],
    "erased": [BEGIN, COMPLETE, f"SELECT idempotency.forget_request({KEY})"],
}
NOT_CHARGED = {"unused", "released", "abandoned", "refused"}
ENDED = {"unused": None, "abandoned": "abandoned", "refused": "refused", "erased": "gone"}


@pytest.fixture
def shop(database):
    database.execute(WORKER.find("configure_operation"))
    Recipe("second-cards.md", "The example", "A second card", "Webhooks").define(database)
    return database


def begin(connection, number, card="b"):
    """Returns the try's state, or None if the try was rejected."""
    try:
        return value(connection, "SELECT state FROM begin_payment('order-1', %s, %s)", number, Jsonb({"card": card}))
    except (psycopg.errors.RaiseException, psycopg.errors.LockNotAvailable, psycopg.errors.InvalidParameterValue):
        return None


def webhook(connection, key="order-1/1", charge="ch_1"):
    connection.execute("SELECT charge_succeeded('order-1', %s, %s)", [key, charge])


def record(connection, variables):
    """Runs the worker's step 3 for the first try, without BEGIN and COMMIT."""
    steps = WORKER.between("INSERT INTO payment", "complete_attempt")
    run(connection, [step.replace("'shop-7', 'charge:v1', 'order-1'", KEY) for step in steps], variables)


def state_of_first_try(database):
    return value(database, f"SELECT (SELECT state FROM idempotency.find_attempt({KEY}))")


@pytest.mark.parametrize("state", STATES)
def test_second_card(shop, state):
    run(shop, STATES[state])
    assert begin(shop, 2) == ("acquired" if state in NOT_CHARGED else None)
    if state in NOT_CHARGED:
        assert begin(shop, 1, "a") in (None, "refused")
        assert count(shop, "idempotency.claim_stale_attempts(10, 'charge:v1')") == 0
    assert [begin(shop, number) for number in (3, 0, -1)] == [None] * 3


def test_canceled_try_does_not_hide_an_earlier_one(shop):
    run(shop, [BEGIN, UNKNOWN, "SELECT idempotency.abandon_request('shop-7', 'charge:v1', 'order-1/2')"])
    assert begin(shop, 3) is None


@pytest.mark.parametrize("state", ["unused", "released"])
@pytest.mark.parametrize("tries", [(1, 1), (1, 2), (2, 1), (2, 2)])
def test_two_tabs(shop, state, tries):
    run(shop, STATES[state])
    first = []
    second = overlap(shop, lambda one: first.append(begin(one, tries[0], "a")), lambda two: begin(two, tries[1], "a"))
    assert first == ["acquired"] and second.result() != "acquired"


@pytest.mark.parametrize("state", STATES)
def test_webhook(shop, state):
    run(shop, STATES[state])
    for _ in range(2):
        webhook(shop)
    assert shop.execute("TABLE payment").fetchall() == [("order-1", "ch_1")] and count(shop, "receipt") == 1
    assert state_of_first_try(shop) == ENDED.get(state, "completed")
    assert (begin(shop, 1, "a"), begin(shop, 2)) == (None if state in ENDED else "completed", None)


def test_declined_payment_succeeds_after_the_second_card(shop):
    run(shop, STATES["refused"])
    assert begin(shop, 2) == "acquired"
    webhook(shop, "order-1/2", "ch_2")
    webhook(shop)
    assert count(shop, "payment WHERE order_id = 'order-1'") == 2


@pytest.mark.parametrize("end", ["COMMIT", "ROLLBACK"])
@pytest.mark.parametrize("pair", ["worker webhook", "webhook worker", "webhook webhook"])
def test_webhook_concurrently(shop, pair, end):
    variables = run(shop, [BEGIN])
    parties = {"webhook": webhook, "worker": lambda connection: record(connection, variables)}
    overlap(shop, *map(parties.get, pair.split()), end).result()
    assert (count(shop, "payment"), count(shop, "receipt"), state_of_first_try(shop)) == (1, 1, "completed")


@pytest.mark.parametrize("party", ["webhook", "worker"])
def test_failed_write_then_lost_reply(shop, party):
    variables = run(shop, [BEGIN])

    def finish():
        with psycopg.connect() as connection:
            webhook(connection) if party == "webhook" else record(connection, variables)

    with failing(shop, "payment"), pytest.raises(psycopg.errors.DiskFull):
        finish()
    assert state_of_first_try(shop) == "in_progress"
    with lost_commit_reply(), pytest.raises(psycopg.OperationalError):
        finish()
    finish()
    assert (count(shop, "payment"), count(shop, "receipt"), state_of_first_try(shop)) == (1, 1, "completed")


def test_webhook_arrives_before_the_packages_record(shop):
    def charge(current):
        webhook(shop)
        return {"charge": "ch_1"}

    def write(connection, response):
        connection.execute(WORKER.find("INSERT INTO payment"))

    with psycopg.connect() as connection:
        outcome = attempt(connection, "shop-7", "charge:v1", "order-1/1", {}, charge, record=write)
    assert (outcome.response, count(shop, "receipt")) == ({"charge": "ch_1"}, 1)


def test_second_card_after_a_worker_has_released_the_try(shop):
    claim = Recipe(PAGE, "Take over from a crashed worker").find("claim_stale_attempts")
    run(shop, [BEGIN, RELEASE, claim, RELEASE, claim, RELEASE])
    assert begin(shop, 2) == "acquired"


def test_replaced_worker_writes_nothing(shop):
    variables = run(shop, [BEGIN])
    run(shop, [EXPIRE, BEGIN])
    with pytest.raises(psycopg.errors.InvalidParameterValue), shop.transaction():
        record(shop, variables)
    assert count(shop, "payment") == 0


def test_two_workers_claim_an_attempt_once(database):
    recipe = Recipe(PAGE, "Take over from a crashed worker").define(database)
    first = run(database, [BEGIN.replace("token", "provider_key"), EXPIRE])
    claim, claimed = recipe.find("claim_stale_attempts").removesuffix("\\gset"), []

    def work(connection):
        claimed.extend(connection.execute(claim))

    overlap(database, work, work).result()
    assert [(each.state, each.provider_key) for each in claimed] == [("acquired", first["provider_key"])]


def test_worker_backs_off_and_stops(database):
    recipe = Recipe(PAGE, "Take over from a crashed worker").define(database)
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


def test_verdict_for_an_outage_skips_running_requests(database):
    recipe = Recipe("recovery.md", "Reconcile by hand")
    crash, verdict = recipe.find("begin_attempt"), recipe.find("WITH outage")
    database.execute(crash.replace("1 millisecond", "1 hour"))
    database.execute(f"{EXPIRE} WHERE request_key <> 'k-1'")
    assert [[row.request_key for row in database.execute(verdict)] for _ in range(2)] == [["k-2", "k-3"], []]


def test_next_worker_resumes_after_a_crash(database):
    recipe = Recipe(PAGE, "Several steps").define(database)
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
