"""A callback commits its SQLAlchemy session, and then takes a lock. Its edits survive the expiry at that lock."""

import pickle
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from callback_places import ASYNC_SESSION, SESSION, Delivery
from sqlalchemy import Column, ForeignKey, Integer, Table, Text, event, func, select
from sqlalchemy.dialects.postgresql import ARRAY, JSONB
from sqlalchemy.exc import InvalidRequestError
from sqlalchemy.ext.mutable import Mutable, MutableDict
from sqlalchemy.orm import backref, declarative_base, relationship, selectinload
from sqlalchemy.orm.attributes import flag_modified
from test_core import subject  # noqa: F401

# ruff: noqa: F811
pytestmark = [
    pytest.mark.parametrize("subject", [SESSION, ASYNC_SESSION], indirect=True),
    pytest.mark.filterwarnings("ignore:This collection has been invalidated"),
]
Base = declarative_base()


class Line(Base):
    __tablename__ = "invoice_line"
    id = Column(Integer, primary_key=True)
    invoice_id = Column(ForeignKey("invoice.id"))


class Invoice(Base):
    __tablename__ = "invoice"
    id = Column(Integer, primary_key=True)
    data = Column(JSONB)
    tracked = Column(MutableDict.as_mutable(JSONB()))
    tags = Column(ARRAY(Text))
    lines = relationship(Line, order_by=Line.id)
    dynamic_lines = relationship(Line, lazy="dynamic", overlaps="lines")


CREDIT = Table(
    "invoice_credit",
    Base.metadata,
    Column("invoice_id", ForeignKey("invoice.id")),
    Column("line_id", ForeignKey("invoice_line.id")),
)


class LinkedLine(Base):
    __table__ = Line.__table__


class LinkedInvoice(Base):
    __table__ = Invoice.__table__
    lines = relationship(
        LinkedLine,
        backref=backref("invoice", overlaps="lines,dynamic_lines"),
        lazy="raise",
        overlaps="lines,dynamic_lines",
    )
    credits = relationship(LinkedLine, secondary=CREDIT, backref="credited_in", lazy="selectin")


class Document(Mutable, dict):
    """Like the types of sqlalchemy-json, it reports a change before making it. A deep copy keeps its parents."""

    @classmethod
    def coerce(cls, key, value):
        return value if isinstance(value, cls) else cls(value)

    def __setitem__(self, key, value):
        self.changed()
        super().__setitem__(key, value)


class DocumentInvoice(Base):
    __table__ = Table(
        "invoice",
        declarative_base().metadata,
        Column("id", Integer, primary_key=True),
        Column("data", Document.as_mutable(JSONB())),
    )


LINES = "ARRAY(SELECT id FROM invoice_line WHERE invoice_id = 1 ORDER BY id)"
EXPIRED, CONFLICT = "expired at that lock", "Invoice.data changed"


@pytest.fixture(scope="module")
def tables(database):
    database.execute("""CREATE TABLE invoice (id integer PRIMARY KEY, data jsonb, tracked jsonb, tags text[]);
                        CREATE TABLE invoice_line (id integer PRIMARY KEY, invoice_id integer);
                        CREATE TABLE invoice_credit (invoice_id integer, line_id integer);
                        GRANT ALL ON invoice, invoice_line, invoice_credit TO shop""")
    yield
    database.execute("DROP TABLE invoice, invoice_line, invoice_credit")


class Billing:
    """Runs a service on invoice 1, which has line 1."""

    def __init__(self, subject):
        self.subject, self.database = subject, subject.database
        self.session = getattr(subject.connection, "sync_session", subject.connection)

    def run(self, service, place="consume", model=Invoice):
        """Calls `service` in a callback that has loaded the invoice, and then committed."""

        def work(_):
            invoice = self.session.get(model, 1, options=[selectinload(model.lines)] if hasattr(model, "lines") else [])
            self.session.commit()
            service(invoice)

        getattr(Delivery(self.subject), place)(work)

    def lock(self):
        """Locks and reloads the invoice, and returns the next line number."""
        self.session.scalar(select(Invoice).with_for_update())
        return self.session.scalar(select(func.max(Line.id))) + 1

    def change_elsewhere(self, assignment):
        self.database.execute(f"UPDATE invoice SET {assignment}")

    def stored(self, expression):
        return self.database.execute(f"SELECT {expression} FROM invoice").fetchone()[0]


@pytest.fixture
def billing(subject, tables):
    subject.database.execute("""DELETE FROM invoice; INSERT INTO invoice VALUES (1, '{"n": 0}', '{"n": 0}', '{}');
                                DELETE FROM invoice_line; INSERT INTO invoice_line VALUES (1, 1);
                                DELETE FROM invoice_credit""")
    return Billing(subject)


@pytest.mark.parametrize("place", ["once", "consume", "record"])
def test_append_whose_argument_takes_a_lock(billing, place):
    billing.run(lambda invoice: invoice.lines.append(Line(id=billing.lock())), place)
    assert billing.stored(LINES) == [1, 2]


def test_held_collection_is_edited_across_several_commits(billing):
    def service(invoice):
        lines = invoice.lines
        billing.database.execute("INSERT INTO invoice_line VALUES (5, 1)")
        for _ in range(2):
            lines.append(Line(id=billing.lock()))
            billing.session.commit()
        del lines[:2]

    billing.run(service)
    assert billing.stored(LINES) == [5, 7]


def test_collection_with_a_backref_is_not_loaded_again(billing):
    billing.run(lambda invoice: invoice.lines.append(LinkedLine(id=billing.lock())), model=LinkedInvoice)
    assert billing.stored(LINES) == [1, 2]


def test_many_to_many_collection_with_a_backref(billing):
    def service(invoice):
        invoice.credits.append(billing.session.get(LinkedLine, 1, with_for_update=True))

    billing.run(service, model=LinkedInvoice)
    assert billing.stored("ARRAY(SELECT line_id FROM invoice_credit)") == [1]


def test_dynamic_relationship(billing):
    def service(invoice):
        invoice.dynamic_lines.append(Line(id=2))
        billing.session.commit()
        invoice.dynamic_lines.append(Line(id=billing.lock()))

    billing.run(service)
    assert billing.stored(LINES) == [1, 2, 3]


def test_json_value_is_edited_before_and_after_the_lock(billing):
    def service(invoice):
        invoice.data["paid"] = True
        invoice.data["line"] = billing.lock()
        billing.session.commit()
        billing.lock()
        assert invoice.data == {"n": 0, "paid": True, "line": 2}
        flag_modified(invoice, "data")

    billing.run(service)
    assert billing.stored("data") == {"n": 0, "paid": True, "line": 2}


def test_held_array_is_edited_after_the_lock(billing):
    def service(invoice):
        tags = invoice.tags
        billing.lock()
        tags.append("paid")
        flag_modified(invoice, "tags")

    billing.run(service)
    assert billing.stored("tags") == ["paid"]


def test_mutable_dict_is_merged_with_a_concurrent_change(billing):
    def service(invoice):
        tracked = invoice.tracked
        billing.change_elsewhere("""tracked = '{"n": 0, "other": 1}'""")
        tracked["line"] = billing.lock()
        del tracked["n"]

    billing.run(service)
    assert billing.stored("tracked") == {"other": 1, "line": 2}


def test_value_that_was_flushed_after_the_commit(billing):
    def service(invoice):
        invoice.data = {"n": 1}
        billing.session.flush()
        invoice.data["paid"] = True
        billing.lock()
        flag_modified(invoice, "data")

    billing.run(service)
    assert billing.stored("data") == {"n": 1, "paid": True}


def test_assignment_of_an_edited_value(billing):
    def service(invoice):
        data = invoice.data
        data["paid"] = True
        billing.lock()
        invoice.data = data

    billing.run(service)
    assert billing.stored("data") == {"n": 0, "paid": True}


@pytest.mark.parametrize("is_locked", [False, True], ids=["before_the_lock", "after_the_lock"])
def test_assignment_discards_earlier_edits(billing, is_locked):
    def service(invoice):
        data = invoice.data
        if is_locked:
            billing.lock()
        data["draft"] = True
        invoice.data = {"n": 1}
        billing.lock()
        invoice.data["n"] += 1
        flag_modified(invoice, "data")

    billing.run(service)
    assert billing.stored("data") == {"n": 2}


DISCARDS = {
    "refresh": lambda session, invoice: session.refresh(invoice),
    "expire": lambda session, invoice: session.expire(invoice, ["data"]),
    "populate_existing": lambda session, _: session.get(Invoice, 1, populate_existing=True),
}


@pytest.mark.parametrize("discard", DISCARDS)
def test_application_discards_its_edits(billing, discard):
    def service(invoice):
        invoice.data["draft"] = True
        billing.lock()
        DISCARDS[discard](billing.session, invoice)
        invoice.data["n"] += 1
        flag_modified(invoice, "data")

    billing.run(service)
    assert billing.stored("data") == {"n": 1}


def conflicting_service(billing, redoes_edit=False):
    def service(invoice):
        invoice.data["n"] += 1
        billing.change_elsewhere("""data = '{"n": 10}'""")
        billing.lock()
        if redoes_edit:
            invoice.data["n"] += 1
        flag_modified(invoice, "data")
        billing.session.add(Line(id=2, invoice_id=1))

    return service


def test_conflicting_edit_fails_the_call(billing):
    with pytest.raises(InvalidRequestError, match=f"{CONFLICT}.*lock first"):
        billing.run(conflicting_service(billing))
    assert (billing.stored("data"), billing.stored(LINES)) == ({"n": 10}, [1])


def test_conflicting_edit_only_warns_in_record(billing, logged):
    billing.run(conflicting_service(billing), "record")
    assert (billing.stored("data"), billing.stored(LINES), len(logged(CONFLICT))) == ({"n": 10}, [1, 2], 1)


def test_conflicting_edit_that_is_redone_after_the_lock(billing, logged):
    billing.run(conflicting_service(billing, redoes_edit=True))
    assert (billing.stored("data"), len(logged(CONFLICT))) == ({"n": 11}, 1)


def test_pickled_object_contains_nothing_of_the_package(billing):
    pickles = []

    def service(invoice):
        billing.lock()
        pickles.append(pickle.dumps(invoice))

    billing.run(service)
    assert b"pg_idempotency." not in pickles[0] and pickle.loads(pickles[0]).data == {"n": 0}


def test_one_warning_when_a_lock_expires_objects(billing, logged):
    billing.run(lambda invoice: billing.session.refresh(invoice) or billing.lock())
    assert not logged(EXPIRED)
    for _ in range(2):
        billing.run(lambda _: billing.lock())
        assert len(logged(EXPIRED)) == 1


def test_unedited_value_of_a_custom_type_is_not_written_back(billing):
    billing.run(lambda _: billing.change_elsewhere("""data = '{"n": 1}'"""), model=DocumentInvoice)
    assert billing.stored("data") == {"n": 1}


def test_edit_that_follows_its_own_notification(billing):
    def service(invoice):
        data = invoice.data
        billing.lock()
        data["paid"] = True

    billing.run(service, model=DocumentInvoice)
    assert billing.stored("data") == {"n": 0, "paid": True}


def test_first_expiry_of_a_column_does_not_disturb_another_threads_assignment(billing):
    class Fresh(declarative_base()):
        __table__ = Invoice.__table__

    is_assigning, has_expired = threading.Event(), threading.Event()

    @event.listens_for(Fresh.data, "set")
    def pause(*_):
        is_assigning.set()
        has_expired.wait(120)

    with ThreadPoolExecutor() as threads:
        assignment = threads.submit(Fresh, data={})
        assert is_assigning.wait(120)
        try:
            billing.run(lambda _: billing.lock(), model=Fresh)
        finally:
            has_expired.set()
        assert assignment.result().data == {}


def test_held_value_and_reloaded_value_are_both_edited(billing):
    def service(invoice):
        held, held_tags = invoice.tracked, invoice.tags
        billing.lock()
        reloaded, reloaded_tags = invoice.tracked, invoice.tags
        held["a"] = 1
        reloaded["b"] = 2
        held_tags.append("a")
        flag_modified(invoice, "tags")
        reloaded_tags.append("b")

    billing.run(service)
    assert billing.stored("tracked") == {"n": 0, "a": 1, "b": 2}
    assert billing.stored("tags") == ["a", "b"]
