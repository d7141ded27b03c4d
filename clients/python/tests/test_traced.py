"""Connections inside a tracer's proxy."""

import pg_idempotency as package
import pytest
from test_core import subject  # noqa: F401
from test_recovery import PAID, Recovered, incident  # noqa: F401

# ruff: noqa: F811


class Traced:
    """Like Datadog's proxies, this claims the class of its target, and wraps its cursors."""

    def __init__(self, target):
        vars(self)["__wrapped__"] = target

    @property
    def __class__(self):
        return self.__wrapped__.__class__

    def __getattr__(self, name):
        return getattr(self.__wrapped__, name)

    def __setattr__(self, name, value):
        setattr(self.__wrapped__, name, value)

    def cursor(self, **options):
        return Traced(self.__wrapped__.cursor(**options))


@pytest.mark.parametrize("subject", ["psycopg", "psycopg2", "async psycopg", "asyncpg"], indirect=True)
def test_callback_gets_the_proxy_and_is_guarded(subject):
    def write(connection, *_):
        assert connection is subject.connection
        subject.write()

    subject.connection = Traced(Traced(subject.connection))
    with pytest.raises(package.ConfigurationError, match="committed"):
        subject.call("consume", "m", None, lambda _: subject.write() and subject.execute("COMMIT"))
    assert subject.count() == 0
    subject.call("consume", "m", None, write)
    subject.once(write)
    subject.attempt(lambda _: "ch_1", record=write)
    assert subject.count() == 3


def test_recovery_passes_the_proxy(incident, database):
    proxy, seen = Traced(database), []
    incident.send()
    incident.recover(lambda _: Recovered(PAID, seen.append), proxy)
    assert seen[0] is proxy
