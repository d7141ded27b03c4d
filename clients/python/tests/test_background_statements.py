"""If a call succeeds, its work has committed, even if a statement that its callback has left running fails."""

import asyncio
from contextlib import suppress
from threading import Thread

import pg_idempotency as package
import psycopg
import psycopg2.extensions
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


@calls
@pytest.mark.parametrize("subject", ["psycopg2"], indirect=True)
@pytest.mark.parametrize("has_session", [False, True])
def test_thread_of_psycopg2_waits_for_the_commit(subject, call, has_session):
    def audit():
        with suppress(psycopg2.DataError):
            raw.cursor().execute(FAILURE)

    class Connection(psycopg2.extensions.connection):
        def commit(self):
            if threads and not threads[0].ident:
                threads[0].start()
                threads[0].join(0.02)
            super().commit()

    def work(*_):
        subject.write()
        threads.append(Thread(target=audit))

    threads, raw = [], Connection("user=shop")
    subject.connection.close()
    subject.connection = raw
    if has_session:
        engine = create_engine("postgresql+psycopg2://", creator=lambda: raw, pool_reset_on_return=None)
        subject.kind, subject.connection = "sqlalchemy session", Session(engine)
    call(subject, work)
    threads[0].join()
    raw.close()
    assert subject.count() == 1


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
