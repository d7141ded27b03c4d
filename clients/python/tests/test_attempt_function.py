"""attempt() after the provider has been called."""

import pickle
from contextlib import nullcontext, suppress
from functools import partial

import django.db
import pg_idempotency as package
import pytest
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from pg_idempotency._core.lease import Lease
from sqlalchemy import create_engine
from test_core import Subject, never, subject  # noqa: F401

# ruff: noqa: F811
FIND = "SELECT state FROM idempotency.find_attempt(%s, 'book:v1', 'k')"


@pytest.fixture(autouse=True)
def disconnect(database):
    """Ends the connections that the test has opened."""
    django.db.connection.close()
    (started,) = database.execute("SELECT clock_timestamp()").fetchone()
    query = "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE datname = %s AND backend_start > %s"
    return lambda: database.execute(query, [database.info.dbname, started]) and None


def test_retry_after(subject, database):
    database.execute("""SELECT idempotency.begin_attempt(%s, 'book:v1', 'k', '{"cents": 5}', '1 h')""", [subject.scope])
    with pytest.raises(package.InProgressError) as raised:
        subject.attempt(never, "book:v1")
    assert 3000 < pickle.loads(pickle.dumps(raised.value)).retry_after <= 3600


@pytest.mark.parametrize("subject", ["sqlalchemy session", "async sqlalchemy session"], indirect=True)
@pytest.mark.parametrize("has_default", [False, True])
def test_lease_is_renewed_on_the_engine_that_get_bind_chose(subject: Subject, has_default: bool) -> None:
    session = getattr(subject.connection, "sync_session", subject.connection)
    primary, other = session.bind, create_engine("postgresql+psycopg://", creator=never)
    session.get_bind = lambda *_, **__: primary if session.in_transaction() else other
    session.bind = other if has_default else None
    lease_end = partial(subject.select, "SELECT lease_until FROM idempotency.find_attempt(%s, 'charge:v1', 'k')")

    def call(_: package.Attempt) -> None:
        first = lease_end()
        subject.until(lambda: lease_end() > first)

    assert subject.attempt(call, lease=0.3).state == "completed"


def test_renewals_continue_after_one_has_failed(subject: Subject, monkeypatch: pytest.MonkeyPatch, logged) -> None:
    renew, faults = Lease.renew, ["no_such_function"]
    monkeypatch.setattr(Lease, "renew", lambda it: renew(it)._replace(function=faults.pop()) if faults else renew(it))
    lease_end = partial(subject.select, "SELECT lease_until FROM idempotency.find_attempt(%s, 'charge:v1', 'k')")

    def call(_: package.Attempt) -> None:
        subject.until(lambda: not faults)
        first = lease_end()
        subject.until(lambda: lease_end() > first)

    assert (subject.attempt(call, lease=0.3).state, len(logged("could not renew"))) == ("completed", 1)


@pytest.mark.parametrize("subject", ["django"], indirect=True)
def test_django_closes_the_connection_of_a_renewal(subject: Subject) -> None:
    opened = []

    def note(connection: BaseDatabaseWrapper, **_: object) -> None:
        opened.append(connection.connection)

    def call(_: package.Attempt) -> None:
        connection_created.connect(note)
        subject.until(lambda: opened)
        connection_created.disconnect(note)

    subject.attempt(call, lease=0.3)
    subject.until(lambda: opened[0].closed)


def test_response_that_is_not_json(subject):
    response = object()
    with pytest.raises(package.ResponseNotStoredError, match="the provider was called.*object") as raised:
        subject.attempt(lambda _: response, "book:v1", record=never)
    assert (raised.value.response, subject.select(FIND)) == (response, "unknown")


@pytest.mark.parametrize("subject", ["sqlalchemy session", "async sqlalchemy session"], indirect=True)
def test_uncommitted_writes_of_the_callback_are_not_lost_silently(subject, disconnect):
    with pytest.raises(package.ResponseNotStoredError) as raised:
        subject.attempt(lambda _: subject.write() and disconnect() or "AB12", "book:v1")
    assert (raised.value.response, subject.select(FIND), subject.count()) == ("AB12", "unknown", 0)


def test_record_after_a_callback_that_has_used_the_connection(subject):
    subject.attempt(subject.write, "book:v1", record=subject.write)
    assert (subject.select(FIND), subject.count()) == ("completed", 2)


def test_error_of_record_says_that_the_provider_was_called(subject):
    with pytest.raises(LookupError) as raised:
        subject.attempt(lambda _: "AB12", "book:v1", record=subject.write_and_fail)
    assert "the provider was called" in raised.value.__notes__[0]


def after_a_reconnection(subject, disconnect, record):
    """Returns a `record` whose first run loses its connection."""
    faults = [disconnect]

    def interrupted(*arguments):
        subject.execute("SELECT 1")
        if faults:
            faults.pop()()
        record(*arguments)

    return interrupted


@pytest.mark.parametrize("subject", ["django", "sqlalchemy session", "async sqlalchemy session"], indirect=True)
@pytest.mark.parametrize(("sql", "state"), [("SELECT 1 / 0", "unknown"), ("ROLLBACK", "completed")])
def test_outcome_after_a_reconnection_has_committed(subject, disconnect, sql, state):
    def record(*_):
        subject.write()
        with suppress(Exception):
            subject.execute(sql)

    with pytest.raises(Exception, match="aborted") if state == "unknown" else nullcontext():
        subject.attempt(lambda _: "AB12", "book:v1", record=after_a_reconnection(subject, disconnect, record))
    assert (subject.select(FIND), subject.count()) == (state, 0)


@pytest.mark.parametrize("subject", ["sqlalchemy session"], indirect=True)
@pytest.mark.parametrize("before", ["query", "disconnect"])
def test_record_commits_its_session_in_every_kind_of_transaction(subject, disconnect, logged, before):
    def record(session, _):
        for _ in range(2):
            subject.write()
            session.commit()

    if before == "query":
        subject.attempt(lambda _: subject.execute("SELECT 1"), "book:v1", record=record)
    else:
        subject.attempt(lambda _: "AB12", "book:v1", record=after_a_reconnection(subject, disconnect, record))
    assert (subject.select(FIND), subject.count(), logged("")) == ("completed", 2, [])


@pytest.mark.parametrize("subject", ["psycopg2"], indirect=True)
def test_record_with_a_function_as_cursor_factory(subject):
    subject.connection.cursor_factory = partial(subject.connection.cursor_factory)
    subject.attempt(lambda _: "AB12", record=subject.write)
    assert subject.count() == 1


@pytest.mark.parametrize("subject", ["sqlalchemy session", "django", "psycopg", "psycopg2", "asyncpg"], indirect=True)
def test_record_that_sends_rollback_keeps_only_the_response(subject, logged):
    def record(*_):
        subject.write()
        subject.execute("ROLLBACK")

    subject.attempt(lambda _: "AB12", "book:v1", record=record)
    assert (subject.select(FIND), subject.count(), len(logged("rolled back"))) == ("completed", 0, 1)


@pytest.mark.parametrize("subject", ["sqlalchemy session"], indirect=True)
def test_drivers_rollback_in_record_undoes_the_sessions_commit(subject, logged):
    def record(session, _):
        subject.write()
        session.commit()
        session.connection().connection.rollback()

    subject.attempt(lambda _: "AB12", "book:v1", record=record)
    assert (subject.select(FIND), subject.count(), len(logged("rolled back"))) == ("completed", 0, 1)


COMPLETE = """SELECT idempotency.complete_attempt(names.scope, names.operation, names.key, token, '"AB12"')
                FROM (SELECT %s, 'book:v1', 'k') AS names (scope, operation, key),
                     idempotency.find_attempt(names.scope, names.operation, names.key)"""


def test_record_is_rolled_back_if_another_worker_finishes_after_the_lease(subject):
    def call(_):
        subject.select(COMPLETE)
        move = "UPDATE idempotency.idempotency_record SET completed_at = completed_at + '1 minute' WHERE scope = %s"
        subject.select(f"{move} RETURNING 1")
        return "AB12"

    with pytest.raises(package.WrongStateError, match="record was rolled back") as raised:
        subject.attempt(call, "book:v1", record=subject.write)
    assert raised.value.response == "AB12"
    assert subject.count() == 0
    assert subject.attempt(never, "book:v1").response == "AB12"


def test_record_commits_after_a_webhook_that_was_merely_faster(subject):
    outcome = subject.attempt(lambda _: subject.select(COMPLETE) and "AB12", "book:v1", record=subject.write)
    assert outcome.response == "AB12"
    assert subject.count() == 1


@pytest.mark.parametrize("subject", ["psycopg", "django", "asyncpg"], indirect=True)
def test_record_commits_after_a_webhook_during_a_renewed_lease(subject):
    def call(_):
        record = "FROM idempotency.idempotency_record WHERE scope = %s"
        first_end = subject.select(f"SELECT lease_until::text {record}")
        is_renewed = f"SELECT now() > '{first_end}' AND lease_until > now() + '0.25 s' {record}"
        subject.until(lambda: subject.select(is_renewed))
        subject.select(COMPLETE)
        return "AB12"

    assert subject.attempt(call, "book:v1", record=subject.write, lease=0.5).response == "AB12"
    assert subject.count() == 1
