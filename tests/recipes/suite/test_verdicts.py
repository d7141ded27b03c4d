"""An operator's statements record exactly the verdicts that they print. tests/cluster/verdicts.sh covers Citus."""

from collections.abc import Iterable, Iterator
from contextlib import suppress

import pytest
from faults import connect, expire_leases, value
from manual import Recipe
from psycopg import Connection, errors

OUTAGE = Recipe("recovery.md", "After an outage")
CHOSEN = Recipe("reference-recovery.md", "Reconcile chosen keys")
RECOVERABLE = "idempotency.find_recoverable_attempts"
KEYS = [f"k-{number:02}" for number in range(40)]


@pytest.fixture
def operator(database: Connection) -> Iterator[Connection]:
    with suppress(errors.DuplicateObject):
        database.execute("CREATE ROLE on_call")
    database.execute("SELECT idempotency.grant_idempotency('on_call', 'operate', '{*}')")
    with connect() as connection:
        connection.execute("SET SESSION AUTHORIZATION on_call")
        yield connection


def begin(database: Connection, keys: Iterable[str]) -> list[str]:
    """Sends each key as a client would, and returns those whose handler runs."""
    call = """SELECT state FROM idempotency.begin_attempt('ada', 'http:v1', %s, '{"path": "/notes"}', '1 hour')"""
    return [key for key in keys if value(database, call, key) == "acquired"]


def crash(database: Connection, keys: Iterable[str]) -> None:
    begin(database, keys)
    expire_leases(database)


def report(operator: Connection, keys: list[str]) -> None:
    operator.execute(OUTAGE.find("CREATE TEMP").replace("'k-2'", f"ANY (ARRAY{keys})"))


def printed(operator: Connection, statement: str) -> list[str]:
    return sorted(row.request_key for row in operator.execute(statement))


def test_outage_with_mixed_outcomes(database: Connection, operator: Connection) -> None:
    crash(database, KEYS)
    assert begin(database, KEYS[::2]) == []  # These retries store the state unknown.
    begin(database, ["running"])
    uncharged = KEYS[:30]
    report(operator, [*uncharged, "running"])
    release = OUTAGE.find("WITH outage")
    assert [printed(operator, release) for _ in range(2)] == [uncharged, []]
    assert begin(database, [*KEYS, "running"]) == uncharged

    # The second runs crash too, and the report says nothing about them.
    database.execute("UPDATE idempotency.idempotency_record SET lease_until = now() WHERE attempt = 2")
    assert printed(operator, release) == []

    # An unqualified column would be taken from the attempt itself, and match every attempt.
    operator.execute("ALTER TABLE not_executed RENAME provider_key TO reference")
    with pytest.raises(errors.UndefinedColumn):
        operator.execute(release)


def test_outage_beyond_one_page(database: Connection, operator: Connection) -> None:
    crash(database, KEYS)
    report(operator, KEYS[15:])
    page, released = "10", []
    while rows := operator.execute(f"SELECT * FROM {RECOVERABLE}('http:v1', '0', {page})").fetchall():
        released += printed(operator, OUTAGE.find("WITH outage").replace("10000", page))
        page = f"10, '{rows[-1].scope}', '{rows[-1].request_key}'"
    assert released == begin(database, KEYS) == KEYS[15:]


@pytest.mark.parametrize("recipe", [OUTAGE, CHOSEN], ids=["outage", "chosen"])
def test_edited_statement(database: Connection, operator: Connection, recipe: Recipe) -> None:
    crash(database, KEYS)
    report(operator, KEYS)
    operator.execute("CREATE TEMP TABLE picked AS SELECT provider_key FROM not_executed LIMIT 30")
    statement = recipe.find("reconcile_attempt").replace("'20 minutes'", "'0'").replace("ORDER BY 1", "").rstrip(";")
    decided = "SELECT request_key FROM idempotency.idempotency_attempt_events WHERE event LIKE 'reconciled%'"
    for edited, rows in (
        (f"{statement} JOIN picked USING (provider_key) ORDER BY 1", 30),
        (f"{statement} WHERE k.provider_key IN (TABLE picked)", 30),
        (f"{statement} ORDER BY 1 LIMIT 10", 10),
        (statement.replace(")\nSELECT", " ORDER BY request_key OFFSET 35)\nSELECT"), 5),
    ):
        with operator.transaction(force_rollback=True):
            keys = printed(operator, edited)
            assert (len(keys), keys) == (rows, printed(operator, decided)), edited


def test_advice_for_a_client_that_never_returns(database: Connection, operator: Connection) -> None:
    database.execute("""SELECT idempotency.configure_operation('http:v1', '{"retention": "1 microsecond"}')""")
    crash(database, ["reconciled"])
    report(operator, ["reconciled"])
    operator.execute(OUTAGE.find("WITH outage"))
    assert printed(operator, OUTAGE.find("WITH outage")) == []
    begin(database, ["released"])
    database.execute("""SELECT idempotency.release_attempt('ada', 'http:v1', 'released', token)
                          FROM idempotency.find_attempt('ada', 'http:v1', 'released')""")

    for key, verdict in ("reconciled", "abandoned"), ("released", "retry"), ("released", "cancel"):
        with pytest.raises((errors.ObjectNotInPrerequisiteState, errors.InvalidParameterValue)) as caught:
            operator.execute("SELECT idempotency.reconcile_attempt('ada', 'http:v1', %s, %s, 'left')", [key, verdict])
        assert "abandoned" in caught.value.diag.message_hint

    advice = "SELECT next_statement FROM idempotency.idempotency_attention WHERE kind = 'released'"
    statements = [
        text.replace("completed, refused or ", "").replace("'the response as JSON, or NULL'", "NULL")
        for (text,) in operator.execute(advice)
    ]
    assert [value(operator, statement) for statement in statements] == ["abandoned", "abandoned"]
    assert operator.execute(advice).rowcount == 0
