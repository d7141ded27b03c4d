"""A worker that knows the outcome stores it, even if the database is briefly unavailable. See also tests/sweep."""

import asyncio
from types import SimpleNamespace

import anyio
import pg_idempotency as package
import pytest
import sqlalchemy
from attempt_support import until
from comparison import alternating
from outage_support import DJANGO, ORMS, WAITING, outage, worker  # noqa: F401
from pg_idempotency import NotPerformedError, Outcome, ResponseNotStoredError, aio
from pg_idempotency._core import connection, retry
from pg_idempotency._database.reconnect import Reconnector
from sqlalchemy.ext.asyncio import create_async_engine
from sqlalchemy.orm import Session
from sqlalchemy.util import greenlet_spawn
from test_core import never, raising

# ruff: noqa: F811
SESSION, ASYNC_SESSION = "sqlalchemy session psycopg", "async sqlalchemy session asyncpg"
BOOKED = Outcome("completed", False, "AB12", 200)
ENDINGS, FAULTS = ["response", "record", "release"], ["begin", "begin_read_only"]
endings = pytest.mark.parametrize("ending", ENDINGS)


def on(*kinds):
    return pytest.mark.parametrize("worker", kinds, indirect=True)


def state(worker):
    return worker.select("SELECT state FROM idempotency.find_attempt(%s, 'book:v1', 'k')")


def book(worker, ending, fault, **options):
    """Runs an attempt whose callback ends after `fault`. Returns its outcome or error. No callback may run twice."""
    runs = []

    def fn(_):
        runs.append("fn")
        fault()
        if ending == "release":
            raise NotPerformedError
        return "AB12"

    def record(*_):
        runs.append("record")
        worker.write()

    defaults = {"record": record if ending == "record" else None, "lease": 600}
    try:
        return worker.attempt(fn, "book:v1", **defaults | options)
    except Exception as error:
        return error
    finally:
        assert runs in (["fn"], ["fn", "record"])


def assert_stored(worker, ending, result):
    if ending == "release":
        assert (type(result), state(worker)) == (NotPerformedError, "released")
    else:
        assert (result, state(worker), worker.count()) == (BOOKED, "completed", int(ending == "record"))


def assert_not_stored(worker, ending, result):
    expected = (NotPerformedError, None) if ending == "release" else (ResponseNotStoredError, "AB12")
    assert ((type(result), result.response), worker.count()) == (expected, 0)
    assert state(worker) not in ("completed", "released")


@pytest.mark.parametrize(("worker", "fault", "ending"), alternating(ORMS, FAULTS, ENDINGS), indirect=["worker"])
def test_outcome_outlasts_an_outage(worker, outage, logged, ending, fault):
    assert_stored(worker, ending, book(worker, ending, getattr(outage, fault)))
    outcome = "released" if ending == "release" else "completed"
    fields = f'operation="book:v1" scope="{worker.scope}" key="k" outcome="{outcome}"'
    assert logged("") == [f"waiting for the database to store an outcome: {fields}"]


@pytest.mark.parametrize(
    ("worker", "ending"),
    [*alternating(ORMS, ["record"]), *alternating(ORMS, ["response", "release"])],  # Only `record` needs a probe.
    indirect=["worker"],
)
def test_pool_whose_connections_are_all_lost(worker, wire, monkeypatch, ending):
    monkeypatch.setattr(connection, "LONGEST_WAIT", 0)
    assert_stored(worker, ending, book(worker, ending, wire.disconnect))


@on("django pool")
def test_renewal_from_a_pool_whose_connections_are_all_lost(worker, wire, logged):
    def fault():
        wire.disconnect()
        wire.take()
        until(lambda: "renew_attempt" in str(wire.round_trips))

    assert (book(worker, "response", fault, lease=1), logged("could not renew")) == (BOOKED, [])


@on("django", "django pool")
@endings
def test_callback_that_has_closed_its_connection(worker, outage, ending):
    assert_stored(worker, ending, book(worker, ending, lambda: (worker.connection.close(), outage.begin())))


@on(SESSION)
def test_refusal_outlasts_an_outage(worker, outage, logged):
    result = worker.attempt(lambda _: outage.begin() or package.Result("full", 422, refused=True), record=never)
    assert (result, len(logged('outcome="refused"'))) == (Outcome("refused", False, "full", 422), 1)


@on(SESSION)
def test_wait_does_not_use_the_session(worker, outage):
    """A rollback would expire the objects that `record` reads, which an AsyncSession cannot load again."""
    events = []
    for name in "after_commit", "after_soft_rollback":
        sqlalchemy.event.listen(worker.connection, name, lambda *_: events.append("end"))
    book(worker, "record", lambda: (events.clear(), outage.begin()), record=lambda *_: events.append("record"))
    assert (events[0], state(worker)) == ("record", "completed")


@pytest.mark.parametrize(
    ("worker", "fault"),
    [(kind, fault) for kind in ("django", SESSION, ASYNC_SESSION) for fault in ("outage", "loss after a wait")]
    + [("django pool", "loss")],
    indirect=["worker"],
)
def test_record_that_has_started_gets_no_further_run(worker, outage, wire, fault):
    def record(*_):
        wallet.balance += 10
        worker.write()
        (outage.begin if fault == "outage" else wire.disconnect)()
        worker.write()

    wallet = SimpleNamespace(balance=0)
    result = book(worker, "record", outage.begin if "wait" in fault else lambda: None, record=record)
    assert (isinstance(result, Exception), wallet.balance, worker.count()) == (True, 10, 0)


@pytest.mark.parametrize(
    ("worker", "ending", "fault"), alternating([*DJANGO, SESSION, ASYNC_SESSION], ENDINGS, FAULTS), indirect=["worker"]
)
def test_wait_is_limited(worker, outage, monkeypatch, logged, ending, fault):
    lease, limit = (7200, 30) if ending == "response" else (9, 9)
    pauses, outage.on_wait = [], lambda: None
    clock = SimpleNamespace(sleep=pauses.append, monotonic=lambda: sum(pauses))
    for module, name in (connection, "time"), (connection, "asyncio"), (retry, "time"):
        monkeypatch.setattr(module, name, clock)
    assert_not_stored(worker, ending, book(worker, ending, getattr(outage, fault), lease=lease))
    assert (sum(pauses), len(logged(WAITING)), len(logged("has no outcome"))) == (pytest.approx(limit), 1, 1)


@on("psycopg", "psycopg2", "async psycopg", "asyncpg")
@endings
def test_single_connection_does_not_wait(worker, outage, logged, ending):
    assert_not_stored(worker, ending, book(worker, ending, outage.begin))
    assert logged(WAITING) == []


@on(SESSION, ASYNC_SESSION)
@endings
def test_open_transaction_does_not_wait(worker, outage, logged, ending):
    assert_not_stored(worker, ending, book(worker, ending, lambda: (worker.write(), outage.begin())))
    assert logged(WAITING) == []


@on("django", ASYNC_SESSION)
def test_unknown_outcome_does_not_wait(worker, outage, logged):
    assert (type(book(worker, "response", lambda: (outage.begin(), 1 / 0))), logged(WAITING)) == (ZeroDivisionError, [])


@on("django pool")
@endings
def test_closed_pool_does_not_wait(worker, wire, logged, ending):
    assert_not_stored(worker, ending, book(worker, ending, lambda: (worker.connection.pool.close(), wire.disconnect())))
    assert logged(WAITING) == []


@on("django pool", SESSION)
def test_exhausted_pool_does_not_wait(worker, logged):
    def exhaust():
        if worker.kind == "django":
            worker.connection.close()
            pool = worker.connection.pool
            held.extend(pool.getconn() for _ in range(pool.max_size))
            pool.timeout = 0.01
        else:
            held.append(engine.connect())

    held = []
    engine = sqlalchemy.create_engine("postgresql+psycopg://shop@", pool_size=1, max_overflow=0, pool_timeout=0.01)
    worker.connection = worker.connection if worker.kind == "django" else Session(engine)
    assert_not_stored(worker, "record", book(worker, "record", exhaust))
    assert logged(WAITING) == []
    for taken in held:
        taken.close()


def change_attempt(worker, function):
    call = f"idempotency.{function}(scope, operation, request_key, token, 'meanwhile')"
    worker.select(f"SELECT {call} FROM idempotency.idempotency_record WHERE scope = %s")


@on("django", ASYNC_SESSION)
@pytest.mark.parametrize("ending", ["response", "record"])
def test_stale_token_does_not_wait(worker, wire, logged, ending):
    error = book(worker, ending, lambda: (change_attempt(worker, "release_attempt"), wire.disconnect()))
    assert (type(error), error.response, worker.count(), logged(WAITING)) == (package.StaleAttemptError, "AB12", 0, [])


@on("django", ASYNC_SESSION)
def test_missing_grant_does_not_wait(worker, logged):
    def change_role():
        worker.execute("SET ROLE shop_tenant")
        worker.wait(worker.connection.commit())

    if worker.kind != "django":
        worker.connection = worker.wait(worker.connection.bind.connect().start())
    assert ("permission denied" in str(book(worker, "response", change_role)), logged(WAITING)) == (True, [])


@on("django", ASYNC_SESSION)
@endings
def test_attempt_that_becomes_unknown_during_the_wait(worker, outage, ending):
    outage.on_wait = lambda: (change_attempt(worker, "mark_attempt_unknown"), outage.end())
    result = book(worker, ending, outage.begin)
    if ending == "release":
        assert (type(result), state(worker)) == (NotPerformedError, "unknown")
    else:
        assert_stored(worker, ending, result)


@pytest.mark.parametrize(
    ("worker", "place", "kind", "ending"),
    alternating(["django", SESSION], ["pause", "try"], [Exception, TimeoutError], ENDINGS),
    indirect=["worker"],
)
def test_time_limit_ends_the_wait(worker, outage, monkeypatch, ending, place, kind):
    """Celery's signal handler raises a subclass of Exception wherever the thread is."""
    limit = kind()
    if place == "pause":
        monkeypatch.setattr(connection, "time", SimpleNamespace(sleep=raising(limit)))
    else:
        outage.on_wait = lambda: monkeypatch.setattr(Reconnector, "reconnect", raising(limit))
    assert book(worker, ending, outage.begin) is limit


def cancel_during_the_wait(worker, outage, library, ending, *, database_returns, record=None):
    """Returns whether the cancellation has reached the caller."""

    async def fn(_):
        outage.begin()
        if ending == "release":
            raise NotPerformedError

    async def write(*_):
        await greenlet_spawn(worker.write)

    async def call():
        options = {"lease": 600, "record": (record or write) if ending == "record" else None}
        with anyio.CancelScope() as scope:
            cancel = (scope if library == "anyio" else task).cancel
            outage.on_wait = lambda: (cancel(), database_returns and outage.end())
            await aio.attempt(worker.connection, worker.scope, "book:v1", "k", {}, fn, **options)
            await anyio.sleep_forever()
        return scope.cancelled_caught

    task = worker.runner.get_loop().create_task(call())
    worker.wait(asyncio.wait([task], timeout=120))
    return task.result() if library == "anyio" else task.cancelled()


@on(ASYNC_SESSION, "async sqlalchemy session psycopg")
@endings
@pytest.mark.parametrize("library", ["asyncio", "anyio"])
class TestCancellation:
    def test_outcome_is_stored_within_the_grace(self, worker, outage, monkeypatch, library, ending):
        monkeypatch.setattr(aio._attempt, "_GRACE", 600)
        assert cancel_during_the_wait(worker, outage, library, ending, database_returns=True)
        expected = "released" if ending == "release" else "completed"
        assert (state(worker), worker.count()) == (expected, int(ending == "record"))

    def test_grace_ends_the_wait(self, worker, outage, monkeypatch, logged, library, ending):
        monkeypatch.setattr(aio._attempt, "_GRACE", 0.01)
        monkeypatch.setattr(connection, "LONGEST_WAIT", 600)
        assert cancel_during_the_wait(worker, outage, library, ending, database_returns=False)
        assert len(logged("has no outcome")) == 1
        outage.end()
        assert worker.once(lambda _: "usable").response == "usable"


@on(ASYNC_SESSION)
def test_grace_also_limits_record_in_a_canceled_task(worker, outage, monkeypatch):
    async def record(*_):
        await asyncio.Event().wait()

    monkeypatch.setattr(aio._attempt, "_GRACE", 1)
    assert cancel_during_the_wait(worker, outage, "asyncio", "record", database_returns=True, record=record)


ROUTES = [
    ("django", "psycopg", None),
    ("flask", "psycopg2", "engine"),
    ("flask", "psycopg", "attempt_pool"),
    ("fastapi", "psycopg", "engine"),
    ("fastapi", "asyncpg", "session"),
    ("fastapi", "asyncpg", "attempt_pool"),
]


@pytest.mark.parametrize(("route", "is_released", "fault"), alternating(ROUTES, [False, True], FAULTS), ids=str)
def test_outcome_of_a_route_outlasts_an_outage(case, outage, logged, route, is_released, fault):
    def respond(attempt):
        getattr(outage, fault)()
        if is_released:
            attempt.not_performed()
        return 429 if is_released else 201, {}, b"AB12"

    framework, driver, pool = route
    engine = (create_async_engine if driver == "asyncpg" else sqlalchemy.create_engine)(f"postgresql+{driver}://shop@")
    options = {pool: (lambda: engine) if pool == "session" else engine} if pool else {}
    case.respond, outcome = respond, "released" if is_released else "completed"
    reports = []
    assert case.serve(framework, lease=600, on_outcome=reports.append, **options)().body == b"AB12"
    until(lambda: reports)
    assert case.find("(idempotency.find_attempt(scope, operation, request_key)).state") == outcome
    assert (len(logged(WAITING)), len(logged(f'key="k" outcome="{outcome}"'))) == (1, 1)
