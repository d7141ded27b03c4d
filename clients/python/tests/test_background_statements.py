"""If a call succeeds, its work has committed, even if a statement that its callback has left running fails."""

import asyncio
from contextlib import closing, suppress
from threading import Thread

import pg_idempotency as package
import psycopg
import psycopg2.extensions
import psycopg2.extras
import pytest
from sqlalchemy import create_engine, event
from sqlalchemy.orm import Session
from test_core import subject  # noqa: F401

# ruff: noqa: F811
FAILURE = "SELECT 1 / 0"
CALLS = {
    "once": lambda subject, work: subject.once(work),
    "consume": lambda subject, work: subject.call("consume", "m", None, work),
    "record": lambda subject, work: subject.attempt(lambda _: 1, record=work),
}
calls = pytest.mark.parametrize("call", CALLS.values(), ids=CALLS)
psycopg2_only = pytest.mark.parametrize("subject", ["psycopg2"], indirect=True)


@calls
@pytest.mark.parametrize("subject", ["async psycopg"], indirect=True)
def test_task_fails_directly_before_the_commit(subject, call):
    async def audit():
        with suppress(psycopg.DataError):
            for sql in "SELECT 1", FAILURE:  # The package's last statement takes its turn between the two.
                await subject.connection.execute(sql)

    def work(*_):
        subject.write()
        tasks.append(asyncio.create_task(audit()))
        subject.wait(asyncio.sleep(0))

    tasks = []
    with pytest.raises(package.ConfigurationError, match="nothing was committed"):
        call(subject, work)
    assert subject.count() == 0


@pytest.fixture(params=["driver", "session"])
def raw(request, subject):
    """The psycopg2 connection of `subject`. Its commit() first calls `before_commit`."""

    class Connection(psycopg2.extensions.connection):
        before_commit = None

        def commit(self):
            if self.before_commit:
                self.before_commit()
            super().commit()

    subject.connection.close()
    with closing(Connection("user=shop")) as raw:
        subject.connection = raw
        if request.param == "session":
            engine = create_engine("postgresql+psycopg2://", creator=lambda: raw)
            subject.kind, subject.connection = "sqlalchemy session", Session(engine)
        yield raw
        subject.connection.close()


def fail_unseen(connection):
    with suppress(psycopg2.DataError):
        connection.cursor(cursor_factory=psycopg2.extras.RealDictCursor).execute(FAILURE)


@calls
@psycopg2_only
def test_psycopg2_has_committed_before_a_failure_in_the_drivers_commit(subject, raw, call):
    def work(*_):
        subject.write()
        raw.before_commit = lambda: fail_unseen(raw)

    call(subject, work)
    assert subject.count() == 1


@psycopg2_only
def test_psycopg2_reports_a_failure_after_the_last_statement(subject, raw, monkeypatch):
    def failing(row):
        fail_unseen(raw)
        return row

    monkeypatch.setattr(package.Outcome, "of", failing)
    with pytest.raises(package.ConfigurationError, match="nothing was committed"):
        subject.once(subject.write)
    assert subject.count() == 0


@psycopg2_only
def test_psycopg2_reports_a_connection_that_was_lost_before_the_commit(subject, monkeypatch):
    def disconnecting(row):
        subject.database.execute("SELECT pg_terminate_backend(%s, 10000)", [subject.connection.info.backend_pid])
        return row

    monkeypatch.setattr(package.Outcome, "of", disconnecting)
    with pytest.raises(psycopg2.OperationalError):
        subject.once(subject.write)


@psycopg2_only
def test_executemany_of_psycopg2_can_wait_for_another_threads_query(subject):
    def parameters():
        thread = Thread(target=subject.execute, args=["SELECT 1"])
        thread.start()
        thread.join(5)
        assert not thread.is_alive()
        yield [1]

    def work(connection):
        connection.cursor().executemany("SELECT %s", parameters())

    assert subject.once(work).state == "completed"


@pytest.mark.parametrize("subject", ["sqlalchemy session"], indirect=True)
def test_failure_in_a_later_transaction_of_the_connection_is_harmless(subject):
    def work(session):
        subject.write()
        raw = session.connection().connection.driver_connection

        @event.listens_for(session, "after_commit")
        def audit(_):
            with suppress(psycopg.DataError), raw.transaction():
                raw.execute(FAILURE)

    assert subject.once(work).state == "completed"
    assert subject.count() == 1
