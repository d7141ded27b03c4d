"""The Flask route that the README of 0.16.0 printed, and the changelog's advice for its users."""

import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from faults import PATIENCE, expire_leases, until
from flask import Flask, g
from flask_sqlalchemy import SQLAlchemy
from holding import RELEASED, UPDATE, balance, load_released
from pg_idempotency.flask import Idempotency, current_attempt
from prepaid import OWNER, follow, login
from sqlalchemy import text

ROUTE, COST = (RELEASED / "flask_route.txt").read_text(), 110
CLOSING = ROUTE.replace("    attempt, buyer =", "    db.session.close()\n    attempt, buyer =")
CHECK = """    if attempt.lease_lost:
        commit(SETTLE, buyer=buyer, id=hold_id, cost=0)
        return {"error": "retry"}, 503
"""
ADVISED = {
    "lease_lost": CLOSING.replace("    def stream():", f"{CHECK}    def stream():"),
    "new_hold": CLOSING.replace("hold(:buyer, :most)", "hold(:buyer, :most, :key)"),
}


@pytest.fixture
def serve(admin):
    """A function that starts a route, and returns a function that posts. The authentication queries the database."""
    load_released("ledger", "holds", "flask_route")
    engines = []

    def serve(route, pool_size=5, lease=30, **names):
        app = Flask(__name__)
        app.config["SQLALCHEMY_DATABASE_URI"] = "postgresql+psycopg://webapp@"
        app.config["SQLALCHEMY_ENGINE_OPTIONS"] = {"pool_size": pool_size, "max_overflow": 0}
        db = SQLAlchemy(app)
        app.before_request(lambda: setattr(g, "customer", db.session.scalar(text("SELECT 1"))))
        idempotent = Idempotency(session=db.session, scope=lambda: g.customer, lease=lease)
        idempotent.init_app(app)
        names |= {"app": app, "db": db, "idempotent": idempotent, "generate": lambda *_: [("output", COST)]}
        exec(route, names)
        with app.app_context():
            engines.append(db.engine)
        return lambda: app.test_client().post("/generations", buffered=True, headers={"Idempotency-Key": "k"})

    yield serve
    for engine in engines:
        engine.dispose()


def retry(post):
    return until(lambda: (response := post()).status_code != 409 and response)


def test_route_keeps_working_after_the_update(admin, serve):
    post = serve(ROUTE)
    follow(UPDATE)
    assert post().text == retry(post).text == "output"
    assert balance(admin) == 1000 - COST


def test_advised_route_needs_one_connection(admin, serve):
    assert serve(CLOSING, pool_size=1)().text == "output"
    assert balance(admin) == 1000 - COST


@pytest.mark.parametrize("advice", ADVISED)
def test_advised_route_does_not_charge_after_a_stall(admin, serve, advice):
    """The first run stalls before its hold, until an operator's verdict has let a retry finish."""
    route, stalled, resume = ADVISED[advice], threading.Event(), threading.Event()
    if advice == "new_hold":
        follow(UPDATE)

    def stall():
        stalled.set()
        assert resume.wait(PATIENCE)
        until(lambda: current_attempt().lease_lost)

    def reconcile():
        expire_leases(admin)
        verdict = """SELECT idempotency.reconcile_attempt(scope, operation, request_key, 'retry', 'nothing was sent')
                       FROM idempotency.idempotency_keys WHERE state = 'unknown'"""
        with login(OWNER) as owner:
            return owner.execute(verdict).rowcount

    first = serve(route.replace("    key, prompt =", "    stall()\n    key, prompt ="), lease=1, stall=stall)
    second = serve(route)
    with ThreadPoolExecutor() as threads:
        stale = threads.submit(first)
        try:
            assert stalled.wait(PATIENCE)
            until(lambda: second().status_code == 409 and reconcile())
            assert retry(second).text == "output"
        finally:
            resume.set()
    assert stale.result().status_code >= 500
    assert balance(admin) == 1000 - COST
