"""Flask with one adapter for all write routes. The tables are in schema.sql and services.sql."""

from flask import Flask, abort, g, request
from flask.typing import ResponseReturnValue
from flask_sqlalchemy import SQLAlchemy
from mail import enqueue_receipt, send_invitation
from pg_idempotency.flask import Idempotency, after_commit
from sqlalchemy import text

app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = "postgresql+psycopg://"
db = SQLAlchemy(app)
idempotent = Idempotency(session=db.session, scope=lambda: g.customer)
idempotent.init_app(app)

EXEMPT = {"login", "invite", "create_payment"}
idempotent.protect(
    app, mode="transaction",
    exempt=lambda request: request.endpoint in EXEMPT,
)


@app.post("/invitations")
@idempotent(mode="attempt", operation="app:v1")
def invite() -> ResponseReturnValue:
    send_invitation(request.get_json()["email"])
    return "", 204


@app.post("/codes")
def check_code() -> ResponseReturnValue:
    """The count survives the 403, with or without a key. The code stands in for one sent to the customer."""
    caller = {"customer": g.customer}
    if db.session.scalar(text("SELECT count(*) >= 3 FROM wrong_codes WHERE customer = :customer"), caller):
        abort(429)
    if request.get_json()["code"] != "1234":
        db.session.execute(text("INSERT INTO wrong_codes (customer) VALUES (:customer)"), caller)
        db.session.commit()
        abort(403)
    return "", 204


@app.before_request
def authenticate() -> None:
    """Stands in for real authentication: the bearer token is the customer's name."""
    if request.endpoint != "login":
        g.customer = request.headers.get("Authorization", "").removeprefix("Bearer ") or abort(401)


@app.post("/login")
def login() -> ResponseReturnValue:
    return {"token": request.get_json()["name"]}


@app.post("/orders")
def create_order() -> ResponseReturnValue:
    insert = text("INSERT INTO orders (customer, item) VALUES (:customer, :item) RETURNING id")
    order_id = db.session.scalar(insert, {"customer": g.customer, "item": request.get_json()["item"]})
    after_commit(db.session, lambda: enqueue_receipt(order_id))
    db.session.commit()
    return {"id": order_id}, 201
