import os

from flask import g, request
from flask_app import Order, app, db, idempotent

MODE = os.environ["MODE"]


def create():
    order = Order(customer=g.customer, item=request.get_json()["item"])
    db.session.add(order)
    db.session.flush()
    response = {"id": order.id}, 201  # After the commit, reading the ID would reload the row.
    db.session.commit()
    return response


app.post("/bench")(create if MODE == "plain" else idempotent(mode=MODE)(create))
