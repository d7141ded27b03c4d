"""The README's Flask route, with the package's adapter and a provider that can hang or crash."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from faults import PATIENCE, count, failing, until, value
from flask import Flask, g
from flask_sqlalchemy import SQLAlchemy
from holding import RESTRICT, balance, expire, hold, isolate, sweep, top_up
from manual import Recipe, blocks, run
from pg_idempotency.flask import Idempotency
from prepaid import OWNER, README, follow, login
from sqlalchemy import NullPool, create_engine

PIECE, PIECES, PRICE = "0123456789" * 100, 11, 10
COST = PIECES * PRICE


class Provider:
    """Streams its pieces. After the first, it waits for `resume`, and then raises `error` if that is set."""

    def __init__(self):
        self.calls, self.cost, self.error, self.resume = 0, 0, None, threading.Event()
        self.resume.set()

    def generate(self, prompt, key):
        self.calls += 1
        for number in range(1, PIECES + 1):
            self.cost = number * PRICE
            yield PIECE, self.cost
            assert self.resume.wait(PATIENCE)
            if self.error:
                raise self.error


@pytest.fixture
def provider():
    return Provider()


@pytest.fixture
def serve(admin, provider):
    """A function that starts the application with these options of the adapter, and returns a function that posts."""
    with login(OWNER) as owner:
        Recipe(README, "A metered route").define(owner)
    engines = []

    def serve(schema="", **options):
        app = Flask(__name__)
        app.config["SQLALCHEMY_DATABASE_URI"] = "postgresql+psycopg://webapp@"
        app.before_request(lambda: setattr(g, "customer", 1))
        db = SQLAlchemy(app)
        idempotent = Idempotency(session=db.session, scope=lambda: g.customer, **options)
        idempotent.init_app(app)
        [route] = blocks(README, "A metered route", "python")
        route = route.replace(" hold(", f" {schema}hold(").replace(" settle(", f" {schema}settle(")
        exec(route, {"app": app, "db": db, "idempotent": idempotent, "generate": provider.generate})
        with app.app_context():
            engines.append(db.engine)
        request = {"data": "Hello", "headers": {"Idempotency-Key": "k"}}
        return lambda buffered=True: app.test_client().post("/generations", buffered=buffered, **request)

    yield serve
    for engine in engines:
        engine.dispose()


def retry(post):
    """Posts until the adapter has recorded the end of the previous run."""
    return until(lambda: (response := post()).status_code != 409 and response)


def reconcile(verdict, real_cost):
    """Follows the README, once the attempt is unknown."""
    with login(OWNER) as owner:
        find = "SELECT provider_key FROM idempotency.idempotency_keys WHERE state = 'unknown'"
        [provider_key] = until(lambda: owner.execute(find).fetchone())
        with owner.transaction():
            call = "SELECT idempotency.reconcile_attempt('1', 'generate:v1', 'k', %s, 'asked the provider')"
            owner.execute(call, [verdict])
            variables = {"provider_key": provider_key, "real_cost": real_cost}
            run(owner, Recipe(README, "Reconcile a call").statements, variables)


def test_retry_is_charged_once(admin, serve, provider):
    post = serve()
    assert post().text == retry(post).text == PIECE * PIECES
    assert provider.calls == 1
    assert balance(admin) == 1000 - COST


def test_retry_succeeds_after_a_top_up(admin, serve, provider):
    post = serve()
    admin.execute("SELECT book('fee', 'May', 1, -900)")
    assert post().status_code == 402
    assert provider.calls == 0
    top_up(admin, 500)
    assert retry(post).status_code == 200
    assert balance(admin) == 600 - COST


def test_retry_succeeds_after_a_failed_hold(admin, serve):
    post = serve()
    with failing(admin, "hold"):
        assert post().status_code == 500
    assert retry(post).status_code == 200
    assert balance(admin) == 1000 - COST


def test_provider_hangs_until_the_hold_has_expired(admin, serve, provider):
    post = serve()
    provider.resume.clear()
    with ThreadPoolExecutor() as threads:
        try:
            first = threads.submit(post)
            until(lambda: provider.calls)
            assert balance(admin) == 780
            assert post().status_code == 409
            expire(admin)
            assert sweep() == []  # The request has not locked the account.
            assert balance(admin) == 1000
        finally:
            provider.resume.set()
    assert first.result().text == PIECE * PIECES
    assert balance(admin) == 1000 - COST


def test_concurrent_booking_does_not_fail_the_settlement(admin, app, serve, provider, monkeypatch):
    isolate(monkeypatch, "repeatable read")
    post = serve()
    provider.resume.clear()
    with ThreadPoolExecutor() as threads:
        first = threads.submit(post)
        until(lambda: provider.calls)
        with app.transaction():
            hold(app, 50)
            provider.resume.set()
            until(lambda: count(admin, "pg_locks WHERE NOT granted"))
    assert first.result().text == PIECE * PIECES
    assert balance(admin) == 1000 - 50 - COST


@pytest.mark.parametrize("error", [ConnectionResetError, SystemExit], ids=["provider", "worker"])
def test_crash_is_settled_with_the_verdict(admin, serve, provider, error):
    post = serve()
    provider.error = error
    with pytest.raises(error):
        post()
    assert post().status_code == 409
    assert value(admin, "SELECT cost FROM hold") is None
    reconcile("completed", real_cost=70)
    assert balance(admin) == 930


def test_run_after_the_verdict_retry_has_a_new_hold(admin, serve, provider):
    post = serve()
    provider.error = TimeoutError
    for real_cost, verdict in (0, "retry"), (70, "completed"):
        with pytest.raises(TimeoutError):
            post()
        reconcile(verdict, real_cost)
    assert count(admin, "hold WHERE cost IS NOT NULL") == 2
    assert balance(admin) == 930


def test_client_that_disconnects_is_charged(admin, serve, provider):
    """The adapter reads the rest of a response, unless that is too large to store. Then it closes the generator."""
    serve(max_response_bytes=3 * len(PIECE))(buffered=False).close()
    assert 0 < provider.cost < COST
    assert balance(admin) == 1000 - provider.cost
    reconcile("completed", real_cost=COST)
    assert balance(admin) == 1000 - provider.cost


def test_route_behind_the_wrappers(admin, serve, provider):
    follow(RESTRICT)
    with login(OWNER) as owner:
        owner.execute("SELECT idempotency.grant_idempotency('attempts', 'use', '{*}')")
    post = serve("billing.", attempt_pool=create_engine("postgresql+psycopg://attempts@", poolclass=NullPool))
    assert post().text == retry(post).text == PIECE * PIECES
    assert balance(admin) == 1000 - COST
