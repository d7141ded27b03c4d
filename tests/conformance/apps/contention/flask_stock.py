"""One handler in both modes, for test_contention.py. DRIVER, HANDLER and WORKER select the set-up."""

import os

if "gevent" in os.environ.get("WORKER", ""):
    from gevent import monkey

    monkey.patch_all()

import logging
import time

from flask import Flask, request
from flask_sqlalchemy import SQLAlchemy
from pg_idempotency.flask import Idempotency
from sqlalchemy import text

logging.basicConfig()
app = Flask(__name__)
app.config["SQLALCHEMY_DATABASE_URI"] = f"postgresql+{os.environ['DRIVER']}://"
app.config["SQLALCHEMY_ENGINE_OPTIONS"] = {"pool_size": 5, "max_overflow": 0, "pool_timeout": 100}
db = SQLAlchemy(app)
idempotent = Idempotency(session=db.session, scope=lambda: request.authorization.token)
idempotent.init_app(app)


def sell():
    statement = text("UPDATE stock SET sold = sold + 1 WHERE customer = :customer")
    db.session.execute(statement, {"customer": request.authorization.token})
    db.session.commit()
    if os.environ.get("HANDLER") == "yielding":
        time.sleep(0.001)
    return {"sold": 1}, 201


app.post("/probe/patient/1", endpoint="transaction")(idempotent(mode="transaction")(sell))
app.post("/probe/attempt_default/1", endpoint="attempt")(idempotent(mode="attempt")(sell))
