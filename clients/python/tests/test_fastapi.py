"""FastAPI set-ups in which a key could weaken a guarantee."""

import gzip
import zlib
from typing import Annotated, Any

import pytest
from comparison import Base, Entry, add, compare, engine, events, new_key, reason, rows
from fastapi import APIRouter, Depends, FastAPI, Header, HTTPException, Response, Security
from fastapi.security import OAuth2PasswordBearer
from fastapi.testclient import TestClient
from pg_idempotency import UNPROTECTED
from pg_idempotency.fastapi import Idempotency
from sqlalchemy import StaticPool, create_engine, func, select, text
from sqlalchemy.orm import Session
from test_fastapi_comparison import S, application, closing, in_both_blocks, in_engine_block, on_connection, sender

Closing = Annotated[Any, Depends(closing)]


@pytest.fixture(autouse=True)
def empty(database):
    database.execute("DELETE FROM entry")
    events.clear()


@pytest.fixture
def app():
    app = FastAPI()
    app.state.idempotent = Idempotency(session=closing, scope=lambda: "ada")
    app.state.idempotent.init_app(app)
    return app


def create(session: S):
    add(session)
    session.commit()


def create_directly(session: Closing):
    create(session)


@pytest.mark.parametrize("session", [closing, on_connection, in_engine_block, in_both_blocks])
def test_failed_commit_is_not_acknowledged(session):
    def book(current: S):
        current.execute(text("INSERT INTO seat VALUES (1)"))

    assert sender(application(book, session))(new_key()).status_code == 500


@pytest.mark.parametrize("mode", ["conditional_savepoint", "create_savepoint"])
@pytest.mark.parametrize("reads_first", [False, True])
def test_rollback_per_test_fixture(database, mode, reads_first):
    with engine.connect() as connection, connection.begin() as outer:
        session, key = Session(connection, join_transaction_mode=mode), new_key()
        send = sender(application(create, lambda: session))
        for replayed in (None, "true"):
            if reads_first:
                session.execute(select(1))
            assert send(key).headers.get("Idempotent-Replayed") == replayed
            assert session.scalar(select(func.count(Entry.id))) == 1
            session.commit()
        session.close()
        outer.rollback()
    assert rows(database) == []


@pytest.mark.parametrize("place", ["route", "router", "nested"])
def test_skipped_permission_check_prevents_a_replay(app, place):
    def admin(token: Annotated[str, Header()]):
        pass

    def nested(_=app.state.idempotent()):  # noqa: B008
        pass

    router = APIRouter()
    own = [Depends(nested)] if place == "nested" else [app.state.idempotent()]
    router.post("/", dependencies=own if place == "router" else [Depends(admin), *own])(create_directly)
    app.include_router(router, dependencies=[Depends(admin)] if place == "router" else [])
    send, key = sender(app), new_key()
    assert send(key | {"token": "secret"}).status_code == 200
    assert (send(key).status_code, send(key).content) == (422, send({}).content)
    assert send(key | {"token": "secret"}).headers["Idempotent-Replayed"] == "true"


@pytest.mark.parametrize("place", ["parameter", "router", "earlier"])
def test_second_session(database, place):
    def session(token: Annotated[str, Depends(OAuth2PasswordBearer("token"))]):
        yield from closing()

    def service(current: Annotated[Any, Depends(session)]):
        return current

    app, router, second = FastAPI(), APIRouter(), Security(service, scopes=["write"])
    idempotent = Idempotency(session=session, scope=lambda: "ada")
    idempotent.init_app(app)

    @router.post("/")
    def handler(current=second if place == "parameter" else Depends(session)):  # noqa: B008
        create(current)

    listed = {"parameter": [idempotent()], "router": [idempotent(), second], "earlier": [second, idempotent()]}
    app.include_router(router, dependencies=listed[place])
    response = sender(app)(new_key() | {"Authorization": "Bearer ada"})
    assert (response.status_code, rows(database)) == ((200, ["a"]) if place == "earlier" else (500, []))


@pytest.mark.parametrize("middleware", [None, "task", "buffer"])
@pytest.mark.parametrize("initialized", [False, True])
def test_mounted_application(app, database, middleware, initialized):
    def buffer(app):
        async def call(scope, receive, send):
            async def keep(message):
                messages.append(message)

            messages = []
            await app(scope, receive, keep)
            for message in messages:
                await send(message)

        return call

    mounted = FastAPI()
    if initialized:
        app.state.idempotent.init_app(mounted)
    if middleware == "task":
        mounted.middleware("http")(lambda request, call_next: call_next(request))
    elif middleware:
        mounted.add_middleware(buffer)
    mounted.post("/", dependencies=[app.state.idempotent()])(create_directly)
    app.mount("", mounted)
    if initialized or not middleware:
        compare(database, sender(app), 200, "a")
    else:
        assert (reason(sender(app)(new_key())), rows(database)) == ((500, "configuration"), [])


@pytest.mark.parametrize(("action", "status", "warnings"), [("warn", 200, 1), ("ignore", 200, 0), ("error", 500, 2)])
def test_unused_transaction(logged, action, status, warnings):
    def handler(session: S):
        with engine.begin() as other:
            other.execute(select(1))
        session.commit()

    send = sender(application(handler, unused_transaction=action))
    assert [send(new_key()).status_code for _ in range(2)] == [status, status]
    assert len(logged("without using the request's transaction")) == warnings
    assert sender(application(create, unused_transaction=action))(new_key()).status_code == 200
    assert len(logged("without using")) == warnings


@pytest.mark.parametrize(("end", "raises", "warnings"), [("commit", True, 1), ("commit", False, 1), ("flush", True, 0)])
def test_discarded_writes_are_reported_once(logged, end, raises, warnings):
    def handler(session: S):
        add(session)
        getattr(session, end)()
        if raises:
            raise HTTPException(403)
        return Response(status_code=429)

    send = sender(application(handler))
    assert send(new_key()).status_code == send(new_key()).status_code
    assert len(logged("wrong codes, exempt the route")) == warnings


def test_kept_write_in_a_function_survives_a_later_violation(database):
    def handler(session: S):
        session.execute(select(func.add_entry("a")))
        session.commit()
        try:
            add(session)
        except Exception:
            return Response(status_code=401)

    compare(database, sender(application(handler, keep_committed_writes=True)), 401, "a")


def test_writes_cannot_be_kept_on_the_applications_connection():
    send = sender(application(create, on_connection, keep_committed_writes=True))
    assert reason(send(new_key())) == (500, "configuration")


def test_unacceptable_value_is_logged(logged):
    def handler(session: S):
        session.execute(text("SELECT 'x'::integer"))

    assert reason(sender(application(handler))(new_key())) == (400, "invalid_argument")
    assert len(logged("cannot accept")) == 1


@pytest.mark.parametrize("session", [closing, in_engine_block])
@pytest.mark.parametrize("durable", [False, True])
def test_durable_replays(database, session, durable):
    send, key = sender(application(create, session, durable_replays=durable)), new_key()
    send(key)
    before = database.execute("SELECT pg_current_xact_id()").fetchone()[0]
    assert send(key).headers["Idempotent-Replayed"] == "true"
    later = "SELECT count(*) FROM generate_series(%s::bigint + 1, pg_current_xact_id()::text::bigint - 1) AS id"
    committed = database.execute(f"{later} WHERE pg_xact_status(id::text::xid8) = 'committed'", [before]).fetchone()[0]
    assert committed or not durable
    assert rows(database) == ["a"]


@pytest.mark.parametrize(
    ("coding", "body", "accept", "status", "sent"),
    [
        ("gzip", gzip.compress(b"text", mtime=0), "br, GZIP;q=0.5", 200, "gzip"),
        ("gzip", gzip.compress(b"text", mtime=0), "*, gzip;q=0", 200, None),
        ("deflate", zlib.compress(b"text"), "identity", 200, None),
        ("gzip", gzip.compress(b"x" * 2000, mtime=0), "identity", 406, None),
        ("compress", b"text", "gzip", 406, None),
        ("compress", b"text", "*", 200, "compress"),
    ],
    ids=lambda value: "" if isinstance(value, bytes) else None,
)
def test_encoded_replay(coding, body, accept, status, sent):
    app = application(lambda: Response(body, headers={"Content-Encoding": coding}), max_response_bytes=1000)
    send, key = sender(app), new_key()
    send(key)
    retry = send(key | {"Accept-Encoding": accept})
    assert (retry.status_code, retry.headers.get("Content-Encoding")) == (status, sent)
    assert retry.content == b"text" or reason(retry) == (406, "not_acceptable")


def test_replay_is_not_an_error(exporter):
    app, key = application(create), new_key()
    app.add_exception_handler(HTTPException, lambda *_: pytest.fail("a replay must not reach this handler"))
    assert [sender(app)(key).status_code for _ in range(2)] == [200, 200]
    spans = exporter.get_finished_spans()
    assert sum(span.name == "fastapi.dependencies" for span in spans) == 2
    assert [span.name for span in spans if not span.status.is_ok] == []


@pytest.mark.parametrize("options", [{}, {"required": True}, {"scope_setting": "app.owner"}])
def test_anonymous_caller(options):
    def handler():
        events.append("ran")
        raise HTTPException(401)

    send, key = sender(application(handler, scope=lambda: UNPROTECTED, **options)), new_key()
    assert [send(key).status_code for _ in range(2)] == [500 if options else 401] * 2
    assert len(events) == (0 if options else 2)


@pytest.mark.parametrize(("required", "status"), [(True, 500), (False, 200)])
def test_other_database(required, status):
    sqlite = create_engine("sqlite://", poolclass=StaticPool, connect_args={"check_same_thread": False})
    Base.metadata.create_all(sqlite)
    send = sender(application(create, lambda: Session(sqlite), require_postgresql=required))
    assert (send({}).status_code, send(new_key()).status_code) == (200, status)


def test_openapi(app):
    for required in (False, True):
        app.post(f"/{required}", dependencies=[app.state.idempotent(required=required)])(create_directly)
    app.get("/True", dependencies=[app.state.idempotent(required=True)])(lambda: None)
    assert TestClient(app).get("/openapi.json").json() == app.openapi()
    paths = app.openapi()["paths"]
    for required in (False, True):
        operation = paths[f"/{required}"]["post"]
        assert [(each["name"], each["required"]) for each in operation["parameters"]] == [("idempotency-key", required)]
        assert list(operation["responses"]["409"]["content"]) == ["application/problem+json"]
        assert list(operation["responses"]["422"]["content"]) == ["application/json", "application/problem+json"]
    assert not paths["/True"]["get"]["parameters"][0]["required"] and "409" not in paths["/True"]["get"]["responses"]
