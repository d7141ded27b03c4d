"""Flask with Flask-SQLAlchemy and psycopg."""

from typing import Any

from flask import Flask, abort, g, request
from flask.typing import ResponseReturnValue
from flask_sqlalchemy import SQLAlchemy
from mail import send_invitation
from payments.handler import pay
from pg_idempotency.flask import Idempotency, current_attempt
from sqlalchemy import func, select, text
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    item: Mapped[str]


class Invitation(Base):
    __tablename__ = "invitations"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    email: Mapped[str]


app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = "postgresql+psycopg://"
db = SQLAlchemy(app, model_class=Base)
idempotent = Idempotency(session=db.session, scope=lambda: g.customer)
idempotent.init_app(app)


@app.before_request
def authenticate() -> None:
    """Stands in for real authentication: the bearer token is the customer's name."""
    g.customer = request.headers.get("Authorization", "").removeprefix("Bearer ") or abort(401)


@app.post("/orders")
@idempotent(mode="transaction")
def create_order() -> ResponseReturnValue:
    order = Order(customer=g.customer, item=request.get_json()["item"])
    db.session.add(order)
    db.session.commit()
    return {"id": order.id}, 201


@app.post("/invitations")
@idempotent(mode="attempt", operation="app:v1")
def invite() -> ResponseReturnValue:
    invitation = Invitation(customer=g.customer, email=request.get_json()["email"])
    db.session.add(invitation)
    db.session.commit()
    send_invitation(invitation.email)
    return {"id": invitation.id}, 201


def commit(function: str, *arguments: object) -> Any:
    call = select(text("*")).select_from(getattr(func, function)(*arguments))
    row = db.session.execute(call).first()
    db.session.commit()
    return row


@app.post("/payments")
@idempotent(mode="attempt", operation="charge:v1", required=True)
def create_payment() -> ResponseReturnValue:
    return pay(current_attempt(), commit, g.customer, request.get_json())
