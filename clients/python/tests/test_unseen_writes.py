"""An error handler's write is kept or reported, even if it uses a cursor or statement that no hook can reach."""

from contextlib import closing

import psycopg2
import pytest
from adapter_support import only
from comparison import add, new_key, reason, rows
from psycopg2.extras import RealDictCursor
from rules_support import flask_app, send_to
from sqlalchemy import StaticPool, create_engine
from sqlalchemy.util import await_only
from werkzeug.exceptions import Forbidden

LOG = "INSERT INTO entry (item) VALUES ('log')"


@pytest.fixture
def fail(database):
    """Sends a request whose handler commits a row and raises. `on_error` gets the session and an older cursor."""

    def send(on_error, error=Forbidden, **options):
        def handler(session):
            add(session)
            session.commit()
            raise error

        app = flask_app(handler, bind=bind, **options)
        app.register_error_handler(error, lambda _: on_error(app.session, cursor) and None or ("", 502))
        return send_to(app)(new_key())

    database.execute("DELETE FROM entry")
    with closing(psycopg2.connect(user="shop")) as raw:
        bind, cursor = create_engine("postgresql+psycopg2://", creator=lambda: raw, poolclass=StaticPool), raw.cursor()
        yield send


def log(session, cursor):
    cursor.execute(LOG)
    session.commit()


@pytest.mark.parametrize("error", [Forbidden, LookupError])
def test_older_cursor(fail, database, error):
    assert (fail(log, error).status_code, rows(database)) == (502, ["a", "log"])


def test_cursor_factory(fail, database):
    response = fail(lambda session, _: log(session, session.connection().connection.cursor(None, RealDictCursor)))
    assert (response.status_code, rows(database)) == (502, ["a", "log"])


def test_teardown_commits_the_write(fail, database):
    response = fail(lambda _, cursor: cursor.execute(LOG), commits_later=True)
    assert (response.status_code, rows(database)) == (502, ["a", "log"])


def test_write_before_one_of_the_session(fail, database):
    def on_error(session, cursor):
        cursor.execute(LOG)
        add(session, "more")
        session.commit()

    assert (fail(on_error, LookupError).status_code, rows(database)) == (502, ["a", "log", "more"])


def test_write_after_one_of_the_session(fail, database):
    def on_error(session, cursor):
        add(session, "more")
        session.flush()
        log(session, cursor)

    assert (fail(on_error).status_code, sorted(rows(database))) == (502, ["a", "log", "more"])


def test_write_that_cannot_stay_is_an_error(fail):
    assert reason(fail(log, LookupError, rollback_client_errors=True)) == (500, "configuration")


def test_read_changes_nothing(fail, database):
    response = fail(lambda session, cursor: cursor.execute("SELECT * FROM entry") or session.commit())
    assert (response.status_code, rows(database)) == (502, [])


def test_undone_write_changes_nothing(fail, database):
    def on_error(session, cursor):
        session.connection()
        cursor.execute(LOG)
        session.rollback()
        session.commit()

    assert (fail(on_error).status_code, rows(database)) == (502, [])


def test_write_of_the_session_still_survives_alone(fail, database):
    response = fail(lambda session, _: (add(session, "log"), session.commit()))
    assert (response.status_code, rows(database)) == (502, ["log"])


@only(["fastapi_asyncpg"])
def test_prepared_statement(adapter, database):
    prepared = []

    def handler(writer):
        prepared.append(await_only(writer.session.connection().connection.driver_connection.prepare(LOG)))
        writer.add("a")
        raise writer.forbidden

    def on_error(writer):
        await_only(prepared[0].fetch())
        writer.session.commit()
        return 502

    assert (adapter(handler, on_error)(new_key()).status_code, rows(database)) == (502, ["a", "log"])
