"""The recovery job of examples/sql-attempts, in SQL calls. Each test ends with one booking for each request."""

from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field

import pytest
from faults import connect, expire_leases, failing, lost_commit_reply, value
from manual import ROOT, STATEMENT, blocks, run
from psycopg import Connection, Error, errors

LIST, RECORD = blocks(ROOT / "examples/sql-attempts/README.md", "A recovery job", "sql")
KEY = "'ada', 'book:v1', %s"
# The points at which a worker can freeze, in order.
BEGUN, RENEWED, BOOKED, UNCOMMITTED = POINTS = "begun", "renewed", "booked", "uncommitted"


@dataclass
class Shop:
    """Its provider has no idempotency keys, so every call makes a booking."""

    database: Connection
    bookings: Counter[str] = field(default_factory=Counter)

    def worker(self, key: str) -> Iterator[str]:
        """Handles a request, and yields at each of POINTS. Closing the generator is a crash."""
        with connect() as connection:
            begin = f"SELECT * FROM idempotency.begin_attempt({KEY}, '{{}}', '1 hour')"
            attempt = connection.execute(begin, [key]).fetchone()
            if attempt.state != "acquired":
                return
            yield BEGUN
            renew = f"SELECT state FROM idempotency.renew_attempt({KEY}, %s)"
            if value(connection, renew, key, attempt.token) != "acquired":
                return
            yield RENEWED
            self.bookings[attempt.provider_key] += 1
            yield BOOKED
            with connection.transaction():
                connection.execute("INSERT INTO ticket VALUES (%s) ON CONFLICT DO NOTHING", [attempt.provider_key])
                connection.execute(f"SELECT idempotency.complete_attempt({KEY}, %s, '1')", [key, attempt.token])
                yield UNCOMMITTED

    def request(self, key: str) -> None:
        list(self.worker(key))

    def frozen(self, key: str, point: str) -> Iterator[str]:
        """Returns a worker that has stopped at `point`, and whose lease has expired."""
        worker = self.worker(key)
        for _ in POINTS[: POINTS.index(point) + 1]:
            if next(worker) != UNCOMMITTED:  # At that point, the worker has locked the record.
                expire_leases(self.database)
        return worker

    def age(self, interval: str) -> None:
        """Moves all attempts into the past. The setting turns off the trigger that protects their history."""
        self.database.execute(f"""BEGIN; SET LOCAL session_replication_role = replica;
            UPDATE idempotency.idempotency_record
               SET created_at = created_at - interval '{interval}', lease_until = lease_until - interval '{interval}';
            UPDATE idempotency.idempotency_attempt_history SET happened_at = happened_at - interval '{interval}';
            COMMIT""")

    def ask(self, provider_key: str) -> str | None:
        return "completed" if self.bookings[provider_key] else None

    def job(self, ask: Callable[[str], str | None] | None = None) -> list[type[Error]]:
        """Runs one pass as the page describes, and returns the errors that it would log."""
        logged = []
        with connect() as connection:
            connection.execute("SET SESSION AUTHORIZATION recovery_job")
            for row in connection.execute(LIST).fetchall():
                outcome = (ask or self.ask)(row.provider_key) if row.needs_decision else None
                if verdict := outcome or row.verdict_if_not_done:
                    variables = row._asdict() | {"verdict": verdict, "response": outcome and 1}
                    try:
                        run(connection, STATEMENT.findall(RECORD), variables)
                    except Error as error:
                        logged.append(type(error))
                        if not connection.closed:
                            connection.rollback()
        return logged

    def state(self, key: str) -> str:
        return value(self.database, f"SELECT state FROM idempotency.find_attempt({KEY})", key)

    def check_complete(self, *keys: str) -> None:
        """After the clients' retries, the provider and the table have one booking for each key."""
        for key in keys:
            self.request(key)
        assert [self.state(key) for key in keys] == ["completed"] * len(keys)
        rows = [provider_key for (provider_key,) in self.database.execute("TABLE ticket")]
        assert len(rows) == len(keys) and sorted(self.bookings.elements()) == sorted(rows)
        assert not self.database.execute("TABLE idempotency.idempotency_attention").fetchall()


@pytest.fixture
def shop(database: Connection) -> Shop:
    with suppress(errors.DuplicateObject):
        database.execute("CREATE ROLE recovery_job")
    database.execute("""CREATE TABLE ticket (provider_key text PRIMARY KEY);
        GRANT INSERT, SELECT ON ticket TO recovery_job;
        SELECT idempotency.grant_idempotency('recovery_job', 'operate', '{*}');
        SELECT idempotency.configure_operation('book:v1', '{"retention": "7 days"}')""")
    return Shop(database)


def test_crashed_workers(shop: Shop) -> None:
    for point in POINTS:
        shop.frozen(point, point).close()
    shop.age("14 minutes")
    assert shop.job() == []
    assert [shop.state(point) for point in POINTS] == ["expired", "expired", "completed", "completed"]
    shop.age("2 minutes")
    assert shop.job() == []
    shop.check_complete(*POINTS)


@pytest.mark.parametrize(
    ("point", "interval"),
    [(BEGUN, "14 minutes"), (RENEWED, "14 minutes"), (BOOKED, "14 minutes"), (BEGUN, "1 day"), (BOOKED, "1 day")],
)
def test_frozen_worker_resumes_after_the_job_and_a_retry(shop: Shop, point: str, interval: str) -> None:
    worker = shop.frozen("k", point)
    shop.age(interval)
    assert shop.job() == []
    shop.request("k")
    # A worker that has been replaced by a verdict may be unable to store its outcome.
    with suppress(errors.InvalidParameterValue):
        list(worker)
    shop.age("1 day")
    assert shop.job() == []
    shop.check_complete("k")


def test_frozen_worker_resumes_while_the_job_asks(shop: Shop) -> None:
    def ask(provider_key: str) -> str | None:
        outcome = shop.ask(provider_key)
        list(worker)
        return outcome

    worker = shop.frozen("k", RENEWED)
    shop.age("1 day")
    assert shop.job(ask) == [errors.ObjectNotInPrerequisiteState]
    shop.check_complete("k")


def test_frozen_transaction_does_not_block_other_attempts(shop: Shop) -> None:
    shop.frozen("b", BOOKED).close()
    worker = shop.frozen("a", BOOKED)
    shop.age("2 minutes")
    assert next(worker) == UNCOMMITTED
    assert (shop.job(), shop.state("b")) == ([errors.LockNotAvailable], "completed")
    list(worker)
    shop.check_complete("a", "b")


def test_slow_job_cannot_release_a_later_run(shop: Shop) -> None:
    def ask(provider_key: str) -> str | None:
        outcome = shop.ask(provider_key)
        assert shop.job() == []
        shop.frozen("k", BOOKED).close()
        return outcome

    shop.frozen("k", BEGUN).close()
    shop.age("1 day")
    assert shop.job(ask) == [errors.InvalidParameterValue]
    shop.request("k")
    shop.age("2 minutes")
    assert shop.job() == []
    shop.check_complete("k")


def test_failed_write_and_lost_reply(shop: Shop) -> None:
    shop.frozen("k", BOOKED).close()
    shop.age("2 minutes")
    with failing(shop.database, "ticket"):
        assert (shop.job(), shop.state("k")) == ([errors.DiskFull], "expired")
    with lost_commit_reply():
        assert len(shop.job()) == 1
    assert shop.job() == []
    shop.check_complete("k")


def test_refusal_books_nothing(shop: Shop) -> None:
    shop.frozen("k", RENEWED).close()
    shop.age("2 minutes")
    assert shop.job(lambda _: "refused") == []
    shop.request("k")
    assert shop.state("k") == "refused"
    shop.check_complete()


def test_clients_that_never_return(shop: Shop) -> None:
    """The job abandons a released attempt after the retention, unless the provider has acted after all."""
    shop.frozen("unused", BEGUN).close()
    late = shop.frozen("late", RENEWED)
    release = "SELECT idempotency.release_attempt(scope, operation, request_key, token) FROM idempotency.begin_attempt"
    shop.database.execute(f"{release}({KEY}, '{{}}')", ["released"])
    shop.age("1 day")
    assert shop.job() == []
    assert next(late) == BOOKED
    late.close()
    shop.age("8 days")
    assert shop.job() == []
    assert [shop.state(key) for key in ("unused", "released")] == ["abandoned", "abandoned"]
    shop.check_complete("late")
