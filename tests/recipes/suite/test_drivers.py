"""The retry loop of docs/drivers.md, examples/sql-endpoint and examples/postgrest."""

import hashlib
import json
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from faults import count, failing, failing_once, lost_commit_reply, paused, until, value, waiting
from manual import ROOT, Recipe, blocks, program

RETRY = "drivers.md", "Retry a call"
POST = ROOT / "examples/sql-endpoint/README.md", "A POST endpoint"


def test_retry_after_a_lost_reply(database):
    Recipe(*RETRY).define(database)
    with lost_commit_reply():
        program(*RETRY)
    assert count(database, "parcel") == 1


@pytest.mark.parametrize("error", ["serialization_failure", "deadlock_detected", "lock_not_available"])
def test_retry_after_a_temporary_failure(database, error):
    Recipe(*RETRY).define(database)
    with failing_once(database, "parcel", error):
        program(*RETRY)
    assert count(database, "parcel") == 1


def test_redelivery_after_the_work_has_failed(database):
    Recipe(*RETRY).define(database)
    with failing(database, "parcel"), pytest.raises(psycopg.errors.DiskFull):
        program(*RETRY)
    program(*RETRY)
    assert count(database, "parcel") == 1


def test_retry_of_a_terminated_session_meets_a_duplicate(database):
    Recipe(*RETRY).define(database)
    with ThreadPoolExecutor() as threads, paused(database, "parcel") as resume:
        deliveries = [threads.submit(program, *RETRY) for _ in range(2)]
        until(lambda: waiting(database) == 2)
        database.execute("""SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                             WHERE datname = current_database() AND wait_event = 'advisory'""")
        resume()
        for delivery in deliveries:
            delivery.result()
    assert count(database, "parcel") == 1


@pytest.fixture
def post(database, capsys):
    Recipe(*POST).define(database)
    names = program(*POST)
    assert [capsys.readouterr().out] == blocks(*POST, "text")
    database.execute("TRUNCATE customer_order")

    def post(user="ada", key="k-2", method="POST", path="/orders/1/cancel", body=b'{"quantity": 1}', status=None):
        def handler(*arguments):
            created, response = names["place_order"](*arguments)
            return status or created, response

        return names["protect"](handler, user, key, method, path, body)

    return post


def test_post_compares_the_whole_request(database, post):
    first = post()
    for change in {"path": "/orders/2/cancel"}, {"method": "DELETE"}, {"body": b'{"quantity": 2}'}:
        assert post(**change)[0] == 422
    assert (post(), post(key='"k-2"'), post(key=None)[0], count(database, "customer_order")) == (first, first, 400, 1)
    assert post(user="bob") != first


def test_post_rolls_back_failures(database, post):
    assert [post(status=status)[0] for status in (500, 503, 429, 400)] == [500, 503, 429, 400]
    with failing(database, "customer_order"):
        assert post()[0] == 503
    with pytest.raises(KeyError):
        post(body=b"{}")
    assert count(database, "customer_order") == 0
    assert (post()[0], count(database, "customer_order")) == (201, 1)


def test_post_stores_no_password(database, post):
    body = b'{"quantity": 1, "password": "hunter2"}'
    assert post(body=body)[0] == 201
    stored = value(database, "SELECT string_agg(r::text, '') FROM idempotency.idempotency_record AS r")
    assert "hunter2" not in stored and hashlib.sha256(body).hexdigest() not in stored


def test_post_after_a_lost_reply(database, post):
    with lost_commit_reply():
        assert post()[0] == 503
    assert (post()[0], count(database, "customer_order")) == (201, 1)


def test_post_concurrently(database, post):
    with ThreadPoolExecutor() as threads, paused(database, "customer_order"):
        first = threads.submit(post)
        until(lambda: waiting(database))
        assert post() == (409, {"error": {"code": "idempotency_in_progress"}})
    assert (post(), count(database, "customer_order")) == (first.result(), 1)


def test_post_with_an_abandoned_or_erased_key(database, post):
    post()
    database.execute("SELECT idempotency.forget_scope('ada'), idempotency.abandon_request('ada', 'api:v1', 'k-3')")
    assert (post()[0], post(key="k-3")[0], count(database, "customer_order")) == (410, 410, 1)


@pytest.fixture
def rpc(database):
    """Returns a function that calls api.payments as PostgREST does."""
    database.execute("DROP ROLE IF EXISTS web_user")
    database.execute((ROOT / "examples/postgrest/payments.sql").read_text())

    def rpc(connection=database, key="k-1", cents=500):
        with connection.transaction():
            connection.execute("""SET LOCAL ROLE web_user; SET LOCAL request.jwt.claims = '{"sub": "ada"}'""")
            connection.execute("SELECT set_config('request.headers', %s, true)", [json.dumps({"idempotency-key": key})])
            return value(connection, "SELECT api.payments(%s)", cents), value(connection, "SHOW response.status")

    return rpc


def sqlstate(call, **arguments):
    with pytest.raises(psycopg.Error) as caught:
        call(**arguments)
    return caught.value.sqlstate


def test_postgrest_exposes_no_write_without_a_key(database, rpc):
    exposed = """SELECT array_agg(name) FROM (SELECT proname, pronamespace FROM pg_proc UNION ALL
                                              SELECT relname, relnamespace FROM pg_class) AS o (name, schema)
                  WHERE schema::regnamespace::text IN ('api', 'public')"""
    assert value(database, exposed) == ["payments"]
    assert [sqlstate(rpc, key=key) for key in (None, "", "a, b")] == ["PT400"] * 3
    assert count(database, "private.payment") == 0


def test_postgrest_retries(database, rpc):
    with failing(database, "private.payment"):
        assert sqlstate(rpc) == "53100"
    with database.transaction(), psycopg.connect() as other:
        first = rpc()
        with pytest.raises(psycopg.Error) as busy:
            rpc(connection=other)
    # PostgREST takes the body of its response from the message, and the status and headers from the detail.
    error = busy.value.diag
    assert (error.sqlstate, set(json.loads(error.message_primary))) == ("PGRST", {"code", "message"})
    assert json.loads(error.message_detail) == {"status": 409, "headers": {"Retry-After": "1"}}
    assert rpc() == first == ({"paid": 500}, "201")
    assert sqlstate(rpc, cents=501) == "PT422"
    database.execute("SELECT idempotency.forget_scope('ada')")
    assert (sqlstate(rpc), count(database, "private.payment")) == ("PT410", 1)
