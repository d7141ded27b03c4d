"""Flask with one adapter for all write routes."""

from secrets import token_urlsafe

from flask import Flask, abort, g, request
from flask.typing import ResponseReturnValue
from flask_sqlalchemy import SQLAlchemy
from pg_idempotency.flask import Idempotency
from sqlalchemy import text

app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = "postgresql+psycopg://"
db = SQLAlchemy(app)
idempotent = Idempotency(session=db.session, scope=lambda: g.customer)
idempotent.init_app(app)

EXEMPT = {"login", "create_token", "create_payment"}
idempotent.protect(
    app, mode="attempt", operation="app:v1",
    exempt=lambda request: request.endpoint in EXEMPT,
)


@app.post("/tokens")
@idempotent(mode="attempt", operation="app:v1", store_body=False)
def create_token() -> ResponseReturnValue:
    return {"token": token_urlsafe()}, 201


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
    order = db.session.scalar(insert, {"customer": g.customer, "item": request.get_json()["item"]})
    db.session.commit()
    return {"id": order}, 201
