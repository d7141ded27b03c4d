"""What a protected request sends to the server, and what happens when one of its round trips fails."""

import _thread
import asyncio
import logging
import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import django_support
import psycopg
import pytest
from comparison import add, new_key, reason, rows
from django.db import DatabaseError, DataError, connection, transaction
from django.test.utils import CaptureQueriesContext
from fastapi.testclient import TestClient
from pg_idempotency import once
from round_trip_support import BODY, django, engine_of, fastapi, fastapi_application, flask, insert_and_commit, outline
from rules_support import call_asgi, fastapi_app, flask_app, in_transaction, send_to, until
from sqlalchemy import event, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import Session

APPS = {
    "django": partial(django, driver="psycopg"),
    "django_atomic": partial(django, driver="psycopg", atomic=True),
    "flask": partial(flask, driver="psycopg"),
    "flask_psycopg2": partial(flask, driver="psycopg2"),
    "fastapi": partial(fastapi, driver="psycopg"),
    "fastapi_block": partial(fastapi, driver="psycopg", block=True),
    "fastapi_asyncpg": partial(fastapi, driver="asyncpg"),
}
PIPELINED = "django", "django_atomic", "flask", "fastapi", "fastapi_block"
SESSIONS = "flask", "flask_psycopg2", "fastapi", "fastapi_asyncpg"
WAITING = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))"


def is_replay(response):
    return response.status_code == 201 and "Idempotent-Replayed" in response.headers


@pytest.mark.parametrize(
    ("app", "first", "replay"),
    [
        ("django", "BEGIN+reserve SAVEPOINT+INSERT complete COMMIT", "BEGIN+reserve COMMIT"),
        ("django_atomic", "BEGIN+reserve INSERT complete COMMIT", "BEGIN+reserve COMMIT"),
        ("flask", "BEGIN+reserve+SAVEPOINT INSERT complete COMMIT", "BEGIN+reserve+SAVEPOINT ROLLBACK"),
        ("fastapi", "BEGIN+reserve+SAVEPOINT INSERT complete COMMIT", "BEGIN+reserve+SAVEPOINT ROLLBACK"),
        ("fastapi_block", "BEGIN+reserve INSERT complete COMMIT", "BEGIN+reserve ROLLBACK"),
        ("flask_psycopg2", "BEGIN reserve SAVEPOINT INSERT complete COMMIT", "BEGIN reserve ROLLBACK"),
        ("fastapi_asyncpg", "BEGIN reserve SAVEPOINT INSERT complete COMMIT", "BEGIN reserve ROLLBACK"),
    ],
)
def test_round_trips(database, wire, app, first, replay):
    with APPS[app](wire) as send:
        for _ in range(7):  # psycopg prepares a statement when it runs for the sixth time.
            send(new_key())
        wire.take()
        key = new_key()
        assert send(key).status_code == 201
        assert outline(wire.take()) == first
        assert is_replay(send(key))
        assert outline(wire.take()) == replay
    assert len(rows(database)) == 8


@pytest.mark.parametrize("app", ["django", "django_atomic", "fastapi", "fastapi_asyncpg"])
def test_statement_text_has_no_values(wire, app):
    with APPS[app](wire) as send:
        key = new_key()
        assert send(key).status_code == 201
        assert send(key).content == BODY.encode()
    sent = "\n".join(statement for statements in wire.take() for statement in statements)
    assert "complete_request" in sent
    assert [value for value in (key["Idempotency-Key"], "'ada'", BODY) if value in sent] == []


def test_django_binds_the_values_of_once_and_prepares_nothing(wire, monkeypatch):
    options = {"prepare_threshold": 0}
    monkeypatch.setitem(connection.settings_dict, "OPTIONS", options)
    with APPS["django"](wire):
        key = new_key()["Idempotency-Key"]
        call = partial(once, connection, "ada", "orders:v1", key, {})
        assert [call(lambda *_: BODY * 50_000).response for _ in range(2)] == [BODY * 50_000] * 2
        assert key not in str(wire.round_trips) and BODY not in str(wire.round_trips)
        prepared = "SELECT FROM pg_prepared_statements WHERE statement ~ '_request\\('"
        assert connection.connection.execute(prepared).rowcount == 0


@pytest.mark.parametrize("app", APPS)
def test_failed_completion_commits_nothing(database, wire, app):
    operation = "tiny:v1"
    database.execute("""SELECT idempotency.configure_operation(%s, '{"max_response_bytes": 1}')""", [operation])
    with APPS[app](wire, operation=operation) as send:
        key = new_key()
        for _ in range(2):
            assert reason(send(key)) == (500, "response_not_stored")
        assert "complete" in outline(wire.take())
        assert rows(database) == [] and not in_transaction(database)


@pytest.mark.parametrize("lost", ["reserve_request", "complete_request", "COMMIT"])
@pytest.mark.parametrize("app", PIPELINED)
def test_lost_reply_asks_for_a_retry(database, wire, app, lost):
    with APPS[app](wire) as send:
        key, wire.lose = new_key(), lost
        # With ATOMIC_REQUESTS, Django commits after the package has returned the response.
        assert send(key).status_code == (500 if (app, lost) == ("django_atomic", "COMMIT") else 503)
        until(lambda: not in_transaction(database))
        assert len(rows(database)) == (lost == "COMMIT")
        retry = send(key)
        assert (retry.status_code, is_replay(retry), len(rows(database))) == (201, lost == "COMMIT", 1)


@pytest.mark.parametrize("authenticates", [False, True])
@pytest.mark.parametrize("build", [flask_app, fastapi_app])
def test_prepared_statements_survive_a_replay_and_a_mismatch(database, wire, build, authenticates):
    def get_session():
        with Session(engine) as session:
            authenticate(session)
            yield session

    def authenticate(session):
        if authenticates:
            session.execute(text("INSERT INTO entry (item) VALUES (random())"))

    def prepared():
        with engine.connect() as other, other.begin():
            return other.scalar(text("SELECT count(*) FROM pg_prepared_statements WHERE statement ~ '^INSERT'"))

    with engine_of(wire, connect_args={"prepare_threshold": 0}) as engine:
        if build is flask_app:
            app = build(insert_and_commit, bind=engine)
            app.before_request(lambda: authenticate(app.session))
            client = app.test_client()
        else:
            client = TestClient(build(insert_and_commit, session=get_session))
        key = new_key()
        assert client.post("/", headers=key).status_code == 201
        assert prepared() == 1 + authenticates
        wire.take()
        assert is_replay(client.post("/", headers=key))
        assert reason(client.post("/?other", headers=key)) == (422, "request_mismatch")
        assert "DEALLOCATE" not in outline(wire.take())
        assert prepared() == len(rows(database)) == 1 + authenticates


@pytest.mark.parametrize("atomic", [False, True])
def test_django_block_that_rolls_back_keeps_an_earlier_copy(database, wire, atomic):
    """Execute wrappers do not see COPY, so the view's first savepoint cannot be sent with the reservation."""

    def handler():
        with connection.cursor() as cursor, cursor.copy("COPY entry (item) FROM STDIN") as copy:
            copy.write_row(["copied"])
        with suppress(ZeroDivisionError), transaction.atomic():
            django_support.add("undone")
            raise ZeroDivisionError

    with APPS["django"](wire, handler=handler, atomic=atomic) as send:
        assert send(new_key()).status_code == 201
    assert rows(database) == ["copied"]


def test_session_rollback_keeps_an_earlier_copy_on_the_applications_connection(database, wire):
    def get_session():
        with engine.connect() as bind, Session(bind) as session:
            yield session

    def handler(session):
        with session.bind.connection.driver_connection.cursor().copy("COPY entry (item) FROM STDIN") as copy:
            copy.write_row(["copied"])
        add(session, "undone")
        session.rollback()

    with engine_of(wire) as engine:
        assert send_to(fastapi_app(handler, session=get_session))(new_key()).status_code == 201
    assert rows(database) == ["copied"]


@pytest.mark.parametrize("app", SESSIONS)
def test_each_transaction_of_the_session_ends_as_without_a_key(database, wire, app):
    def handler(session):
        add(session, "undone")
        session.rollback()
        add(session, "kept")
        session.commit()
        add(session, "undone")
        session.rollback()

    def read_only_first(session):
        add(session, "first")
        session.execute(text("SET TRANSACTION READ ONLY"))
        session.commit()
        add(session, "second")
        session.commit()

    def aborted_first(session):
        add(session, "aborted")
        with suppress(DBAPIError):
            add(session, "aborted")
        session.commit()

    for each in handler, read_only_first, aborted_first:
        with APPS[app](wire, handler=each) as send:
            assert send(new_key()).status_code == 201
    assert rows(database) == ["first", "kept", "second"]


@pytest.mark.parametrize("statement", ["BEGIN READ ONLY", "DO 'BEGIN SET TRANSACTION READ ONLY; END'"])
@pytest.mark.parametrize("writes_first", [False, True])
def test_commit_ends_a_read_only_mode_that_no_set_command_shows(database, wire, statement, writes_first):
    def handler(session):
        if writes_first:
            add(session, "first")
        session.execute(text(statement))
        session.commit()
        insert_and_commit(session)

    with APPS["flask"](wire, handler=handler) as send:
        assert send(new_key()).status_code == 201
    assert len(rows(database)) == 1 + writes_first


@pytest.mark.parametrize("statement", ["SET TRANSACTION READ ONLY", "BEGIN READ ONLY"])
def test_commit_ends_a_read_only_mode_that_allowed_a_temporary_write(database, wire, statement):
    def handler(session):
        for each in "CREATE TEMP TABLE scratch (n int)", statement, "INSERT INTO scratch VALUES (1)":
            session.execute(text(each))
        session.commit()
        insert_and_commit(session)

    with APPS["flask"](wire, handler=handler) as send:
        assert send(new_key()).status_code == 201
    assert len(rows(database)) == 1


def test_session_that_copies_the_info_keeps_its_own_transaction(database, wire):
    def handler(session):
        with Session(session.bind, info=session.info) as other:
            other.execute(text("SELECT 1"))
            insert_and_commit(session)
            other.rollback()

    with APPS["flask"](wire, handler=handler) as send:
        assert send(new_key()).status_code == 201
    assert len(rows(database)) == 1


def test_begin_has_the_characteristics_of_the_engine(wire):
    seen = []

    def handler(session):
        seen.extend(session.scalar(text(f"SHOW transaction_{name}")) for name in ("isolation", "deferrable"))
        insert_and_commit(session)

    with engine_of(wire, isolation_level="SERIALIZABLE") as engine:
        send = send_to(flask_app(handler, bind=engine.execution_options(postgresql_deferrable=True)))
        assert send(new_key()).status_code == 201
        assert seen == ["serializable", "on"]
        send = send_to(flask_app(handler, bind=engine.execution_options(postgresql_readonly=True)))
        assert reason(send(new_key())) == (503, "unavailable")


def test_hooks_of_sqlalchemy_see_and_can_change_the_statements(database, wire):
    with engine_of(wire) as engine:

        @event.listens_for(engine, "before_cursor_execute", retval=True)
        def comment(_connection, _cursor, statement, parameters, *_):
            return statement + " -- traced" * ("_request" in statement), parameters

        def handler(session):
            add(session, "undone")
            session.rollback()
            insert_and_commit(session)

        send, key = send_to(flask_app(handler, bind=engine)), new_key()
        assert send(key).status_code == 201
        assert str(wire.take()).count("-- traced") == 2
        assert is_replay(send(key)) and len(rows(database)) == 1


def test_hooks_of_django_see_and_can_change_the_statements(wire):
    def comment(execute, sql, *arguments):
        return execute(sql + " -- traced", *arguments)

    with APPS["django"](wire) as send:
        with CaptureQueriesContext(connection) as captured:
            send(new_key())
        assert outline([[query["sql"]] for query in captured]) == "BEGIN reserve INSERT complete COMMIT"
        with connection.execute_wrapper(comment):
            key = new_key()["Idempotency-Key"]
            assert once(connection, "ada", "orders:v1", key, {}, lambda _: 1).response == 1
        assert str(wire.take()).count("-- traced") == 2


@pytest.mark.parametrize("hook", ["do_execute", "cursor_factory"])
def test_hook_that_replaces_execute_also_runs_the_reservation(wire, hook):
    """Such a hook may set the role or the tenant."""
    seen = []

    class Cursor(psycopg.Cursor):
        def execute(self, query, *arguments, **options):
            seen.append(query)
            return super().execute(query, *arguments, **options)

    with engine_of(wire, connect_args={"cursor_factory": Cursor} if hook == "cursor_factory" else {}) as engine:
        if hook == "do_execute":
            event.listen(engine, hook, lambda _cursor, statement, *_: seen.append(statement))
        assert send_to(flask_app(insert_and_commit, bind=engine))(new_key()).status_code == 201
    assert "reserve_request" in str(seen)


def test_django_reports_the_text_of_a_bound_statement(wire, caplog):
    """The SQL panel of django-debug-toolbar has the same source as this logger, and fails on None."""
    with APPS["django"](wire) as send, caplog.at_level(logging.DEBUG, "django.db"), CaptureQueriesContext(connection):
        send(new_key())
    logged = [[str(record.sql)] for record in caplog.records if hasattr(record, "sql")]
    assert outline(logged) == "BEGIN reserve INSERT complete COMMIT"


def test_django_reports_why_the_server_closed_the_connection(database, wire):
    def terminate(_connection):
        database.execute("SELECT pg_terminate_backend(%s)", [connection.connection.info.backend_pid])
        until(lambda: not in_transaction(database))

    with pytest.raises(DatabaseError) as raised:
        once(connection, "ada", "orders:v1", new_key()["Idempotency-Key"], {}, terminate)
    assert isinstance(raised.value.__cause__, psycopg.errors.AdminShutdown)


def test_interrupt_ends_the_servers_wait_for_a_key(database, wire):
    def interrupt():
        until(lambda: database.execute(WAITING).rowcount)
        _thread.interrupt_main(signal.SIGUSR1)  # Like a signal to another thread, this interrupts no system call.

    call = partial(once, connection, "ada", "orders:v1", new_key()["Idempotency-Key"], {}, lambda _: 1)
    previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)  # A background job ignores SIGINT.
    try:
        with database.transaction(), ThreadPoolExecutor() as pool:
            database.execute("LOCK idempotency.idempotency_record")
            pool.submit(interrupt)
            with pytest.raises(KeyboardInterrupt):
                call(wait_timeout=600)
            until(lambda: not database.execute(WAITING).rowcount)
    finally:
        signal.signal(signal.SIGUSR1, previous)
    assert call().response == 1


def test_django_rejects_a_key_that_libpq_would_cut_off(wire):
    with APPS["django"](wire), pytest.raises(DataError, match="NUL"):
        once(connection, "ada", "orders:v1", "cut\0off", {}, lambda _: 1)


@pytest.mark.parametrize("driver", ["psycopg", "asyncpg"])
def test_request_that_is_canceled_while_reserving_leaves_the_pool_usable(database, wire, driver):
    key = new_key()

    async def main():
        # psycopg 3.1 holds the GIL while it cancels, so a proxy in this process could not forward the request.
        app, engine = fastapi_application(None, driver, wait_timeout=600)
        with database.transaction():
            database.execute("LOCK idempotency.idempotency_record")
            request = asyncio.create_task(call_asgi(app, key))
            await asyncio.to_thread(until, lambda: database.execute(WAITING).rowcount)
            request.cancel()
            await asyncio.wait([request])
            if driver == "psycopg":  # Old releases of SQLAlchemy close a connection of asyncpg without canceling.
                await asyncio.to_thread(until, lambda: not database.execute(WAITING).rowcount)
        assert request.cancelled() and engine.pool.checkedout() == 0
        assert await call_asgi(app, key) == 201
        await engine.dispose()

    asyncio.run(main())
    assert len(rows(database)) == 1
