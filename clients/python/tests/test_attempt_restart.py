"""After the server has closed every connection, a handler in attempt mode does not spend its key on a lost one."""

import pytest
from django.db import connection
from pg_idempotency._attempt import pool
from pg_idempotency._database import lost_connections
from sqlalchemy import StaticPool, create_engine, text
from sqlalchemy.orm import Session

PID = "SELECT pg_backend_pid()"


@pytest.fixture(params=["busy", "quiet"])
def restart(request, database, monkeypatch):
    """On a quiet server, the package's idle connection has expired, so only the handler would meet a lost one."""
    monkeypatch.setattr(pool, "_MAX_IDLE_SECONDS", 60 if request.param == "busy" else 0)
    (since,) = database.execute("SELECT clock_timestamp()").fetchone()

    def close_connections():
        backends = "FROM pg_stat_activity WHERE datname = current_database() AND backend_start > %s"
        while database.execute(f"SELECT pg_terminate_backend(pid) {backends}", [since]).rowcount:
            pass

    return close_connections


@pytest.fixture
def engines():
    created = []
    yield (
        lambda driver="psycopg", **options: (
            created.append(create_engine(f"postgresql+{driver}://shop@", **options)) or created[-1]
        )
    )
    for engine in created:
        engine.dispose()


def query_with(engine):
    def respond(_):
        with Session(engine) as session:
            return 201, {}, str(session.scalar(text(PID))).encode()

    return respond


@pytest.mark.parametrize(
    ("framework", "driver", "has_attempt_pool"),
    [("flask", "psycopg2", False), ("flask", "psycopg", True), ("fastapi", "psycopg", True)],
)
def test_pool_of_sqlalchemy(case, restart, engines, framework, driver, has_attempt_pool):
    case.respond = query_with(engine := engines(driver))
    send = case.serve(framework, engine=engine, attempt_pool=engines() if has_attempt_pool else None)
    assert send("before").status == 201
    restart()
    assert send().status == 201


def test_healthy_connection_is_kept(case, restart, engines):
    case.respond = query_with(engine := engines())
    send = case.serve("flask", engine=engine)
    assert send("first").body == send("second").body


def test_transaction_of_a_shared_connection_is_kept(case, engines):
    case.serve("flask")
    with (engine := engines(poolclass=StaticPool)).begin() as first:
        first.exec_driver_sql("SET LOCAL app.tenant = 'a'")
        lost_connections.doubt_connections()
        with engine.connect() as second:
            assert second.exec_driver_sql("SHOW app.tenant").scalar() == "a"


@pytest.mark.parametrize("has_pool", [False, True])
def test_connection_of_django(case, restart, monkeypatch, atomic_requests, has_pool):
    def respond(_):
        connection.cursor().execute(PID)
        return 201, {}, b""

    def post(key):
        response = send(key)
        connection.close_if_unusable_or_obsolete()  # The test client omits this step of a request.
        return response

    if has_pool and not hasattr(connection, "close_pool"):
        pytest.skip("Django 5.1 has added the pool")
    connection.close()
    settings = {"OPTIONS": {"pool": {"min_size": 3}}} if has_pool else {"CONN_MAX_AGE": None}
    for name, value in settings.items():
        monkeypatch.setitem(connection.settings_dict, name, value)
    case.respond, send = respond, case.serve("django")
    try:
        assert post("before").status == 201
        if has_pool:
            connection.pool.wait()
        restart()
        if atomic_requests:
            assert post("k").problem == (503, "unavailable")
        assert post("k").status == 201
    finally:
        connection.close()
        if has_pool:
            connection.close_pool()
