"""The guard reads the SQL of psycopg's t-strings, and not their values."""

from uuid import uuid4

import psycopg
import pytest
from pg_idempotency import ConfigurationError, consume

templatelib = pytest.importorskip("string.templatelib", reason="t-strings need Python 3.14")
Template, Interpolation = templatelib.Template, templatelib.Interpolation  # Older versions cannot parse the literals.
HELD = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 42 AND pid = pg_backend_pid()"


@pytest.fixture
def connection(database):
    with psycopg.connect(user="shop", autocommit=True) as connection:
        yield connection


def deliver(connection, callback):
    return consume(connection, "notes", uuid4().hex, None, callback)


def test_value_is_not_read_as_sql(connection):
    note = Interpolation("""It's the 24" model; end of story""", "note")
    insert = Template("INSERT INTO ", Interpolation("orders", "table", None, "i"), " VALUES (DEFAULT, '', ", note, ")")
    assert deliver(connection, lambda _: connection.execute(insert))


def test_nested_commit_is_rejected(connection):
    with pytest.raises(ConfigurationError, match="committed or rolled back"):
        deliver(connection, lambda _: connection.execute(Template(Interpolation(Template("COMMIT"), "", None, "q"))))


def test_lock_lasts_until_the_commit(connection):
    def callback(_):
        for function in "pg_advisory_lock", "pg_advisory_unlock":
            connection.execute(Template(f"SELECT {function}(", Interpolation(42, "account"), ")"))
        assert connection.execute(HELD).fetchone() == (1,)

    assert deliver(connection, callback)
