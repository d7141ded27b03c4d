"""Work that may be repeated, in sessions of SQLAlchemy. The server is the one of PGHOST, PGPORT and so on."""

import random
import time
import uuid

from sqlalchemy import Text, bindparam, create_engine, text
from sqlalchemy.dialects.postgresql import JSONB
from sqlalchemy.exc import DBAPIError, IntegrityError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column

engine = create_engine("postgresql+psycopg://", connect_args={"application_name": "unlucky-mapper"})
REPEAT = {"40001", "40P01", "55P03", "57P01", "57P02", "57P03"}


class Base(DeclarativeBase):
    pass


class Purchase(Base):
    __tablename__ = "purchases"
    id: Mapped[int] = mapped_column(primary_key=True)
    item: Mapped[str] = mapped_column(Text)


# A colon in the text would begin a parameter: the operation is one, and casts are written in full.
RESERVE = text("SELECT state, response FROM reserve_request(:scope, :operation, CAST(:key AS text), :request)").bindparams(
    bindparam("request", type_=JSONB), scope="shop-7", operation="purchase:v1")
COMPLETE = text("SELECT state FROM complete_request(:response, 201)").bindparams(bindparam("response", type_=JSONB))


def purchase(session, key, item):
    """The mapper's own work, once for a key. Only who has reserved the key does it."""
    state, response = session.execute(RESERVE, {"key": key, "request": {"item": item}}).one()
    if state != "acquired":
        return f"{response['item']}, replayed"
    made = Purchase(item=item)
    session.add(made)
    session.flush()  # gives it the id that the reply names; the next statement would do so too late
    session.execute(COMPLETE, {"response": {"id": made.id, "item": item}})
    return f"{item}, new"


def repeating(call):
    """Runs call(session) as a transaction, again where that can help. The key is the caller's, made before."""
    for attempt in range(8):
        try:
            with Session(engine) as session, session.begin():
                return call(session)
        except DBAPIError as error:
            lost = error.orig.sqlstate is None or error.orig.diag.severity == "FATAL"
            if not lost and error.orig.sqlstate not in REPEAT:
                raise
            print("again after", "a lost connection" if lost else error.orig.sqlstate)
            time.sleep(random.uniform(0, 0.01 * 2**attempt))
    raise TimeoutError("no answer after 8 attempts")


lamp = uuid.uuid4()
print(repeating(lambda session: purchase(session, lamp, "lamp")))

# A savepoint takes the reservation back with the work.
chair = uuid.uuid4()
with Session(engine) as session, session.begin():
    try:
        with session.begin_nested():
            purchase(session, chair, "")
    except IntegrityError as error:
        print("refused with", error.orig.sqlstate)
    print(purchase(session, chair, "chair"))
try:
    repeating(lambda session: purchase(session, chair, "table"))
except DBAPIError as error:
    print(error.orig.sqlstate, error.orig.diag.constraint_name)

desk = uuid.uuid4()
with Session(engine) as session, session.begin():
    for _ in range(2):
        print(purchase(session, desk, "desk"))
