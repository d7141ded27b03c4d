"""Procedures for attempts, from docs/reference-recovery.md, docs/stored-format.md and docs/backup.md."""

import os
import re
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

import psycopg
import pytest
from faults import expire_leases, value
from manual import ROOT, Recipe, blocks, section
from pg_idempotency import attempt
from psycopg.types.json import Jsonb

LIST, SETTLE = blocks("reference-recovery.md", "Reconcile chosen keys", "sql")
[COPY] = blocks(ROOT / "examples/http/change-operation.md", "Change a route's operation", "sql")
BEGIN = "SELECT * FROM idempotency.begin_attempt('ada', %s, %s, %s)"
ENDINGS = {
    "completed": """complete_attempt('ada', 'http:v1', %s, %s, '{"id": 1}', 201)""",
    "refused": """refuse_attempt('ada', 'http:v1', %s, %s, '{"error": "no"}', 402)""",
    "unknown": "mark_attempt_unknown('ada', 'http:v1', %s, %s)",
    "crashed": None,
}


def request(path: str) -> Jsonb:
    return Jsonb({"method": "POST", "path": path})


def send(database: psycopg.Connection, path: str, ending: str, key: str = "") -> None:
    """Leaves a key in `http:v1`, as a route in attempt mode does."""
    key = key or f"{path} {ending}"
    token = database.execute(BEGIN, ["http:v1", key, request(path)]).fetchone().token
    if call := ENDINGS[ending]:
        database.execute(f"SELECT idempotency.{call}", [key, token])


def retry(database: psycopg.Connection, operation: str, path: str, ending: str) -> tuple[str, int | None]:
    result = database.execute(BEGIN, [operation, f"{path} {ending}", request(path)]).fetchone()
    return result.state, result.http_status


def age(database: psycopg.Connection, interval: str) -> None:
    with database.transaction():
        database.execute("SET LOCAL session_replication_role = replica")  # A trigger protects the history.
        for table, columns in ("record", "created_at completed_at lease_until"), ("attempt_history", "happened_at"):
            changes = ", ".join(f"{column} = {column} - interval '{interval}'" for column in columns.split())
            database.execute(f"UPDATE idempotency.idempotency_{table} SET {changes}")


def unresolved(database: psycopg.Connection) -> list[str]:
    query = "SELECT request_key FROM idempotency.idempotency_keys WHERE state IN ('pending', 'unknown')"
    return sorted(key for (key,) in database.execute(query))


def test_only_the_chosen_routes_are_settled(database: psycopg.Connection) -> None:
    Recipe("production.md", "Configure the routes' operations").define(database)
    chosen, others = ["/invitations", "/notes/7"], ["/notes-payment", "/payments"]
    for path in chosen + others:
        for ending in ENDINGS:
            send(database, path, ending)
    send(database, "/invitations", "crashed", key="running")
    age(database, "1 hour")
    renew = "UPDATE idempotency.idempotency_record SET lease_until = now() + '1 hour' WHERE request_key = 'running'"
    database.execute(renew)
    send(database, "/invitations", "unknown", key="recent")

    assert {row.path: row.count for row in database.execute(LIST)} == dict.fromkeys(chosen + others, 2)
    assert [database.execute(SETTLE).rowcount for _ in range(2)] == [4, 0]
    kept = [f"{path} {ending}" for path in others for ending in ("crashed", "unknown")] + ["recent", "running"]
    assert unresolved(database) == kept
    for path in chosen:
        statuses = [retry(database, "http:v1", path, ending)[1] for ending in ENDINGS]
        assert statuses == [201, 402, 500, 500]

    age(database, "8 days")
    database.execute("CALL idempotency.purge_idempotency()")
    assert (unresolved(database), value(database, "SELECT count(*) FROM idempotency.idempotency_keys")) == (kept, 6)


def test_no_key_of_a_moved_route_runs_again(database: psycopg.Connection) -> None:
    Recipe("attempt-mode.md", "Without reconciliation").define(database)
    send(database, "/invitations", "completed")
    send(database, "/payments", "completed")
    database.execute(COPY)  # A later copy must skip these keys.
    for ending in "refused", "unknown", "crashed":
        send(database, "/invitations", ending)
    expire_leases(database)
    database.execute(SETTLE.replace("'20 minutes'", "'0'"))
    database.execute(COPY)

    statuses = [retry(database, "app:v1", "/invitations", ending) for ending in ENDINGS]
    assert statuses == [("completed", status) for status in (201, 402, 500, 500)]
    found = "SELECT response FROM idempotency.find_request('ada', 'app:v1', '/invitations completed')"
    assert value(database, found) == {"id": 1}
    with pytest.raises(psycopg.errors.InvalidParameterValue):
        database.execute(BEGIN, ["app:v1", "/invitations completed", request("/invitations/2")])
    # A key that was not copied is new.
    assert retry(database, "app:v1", "/payments", "completed") == ("acquired", None)


def test_a_moved_verdict_without_a_response_stays_gone(database: psycopg.Connection) -> None:
    send(database, "/notes", "unknown")
    database.execute("SELECT idempotency.reconcile_attempt('ada', 'http:v1', '/notes unknown', 'completed', 'sent')")
    for _ in range(2):
        database.execute(COPY)
    with pytest.raises(psycopg.Error) as caught:
        retry(database, "app:v1", "/notes", "unknown")
    assert caught.value.diag.constraint_name == "idempotency_gone"


def test_the_verdict_before_changing_the_secret(database: psycopg.Connection) -> None:
    [verdict] = re.findall(r"did nothing.*?verdict `(\w+)`", section("stored-format.md", "Changing the secret"))
    for ending in "unknown", "crashed":
        send(database, "/notes", ending, key=ending)
        expire_leases(database)
        database.execute("SELECT idempotency.reconcile_attempt('ada', 'http:v1', %s, %s, 'unsent')", [ending, verdict])
    assert value(database, "SELECT count(completed_at) FROM idempotency.idempotency_record") == 2


def test_a_staging_copy_runs_no_inherited_attempt(database: psycopg.Connection) -> None:
    database.execute("""SELECT idempotency.configure_operation('http:v1', '{"repeatable": true}')""")
    for ending in ENDINGS:
        send(database, "/payments", ending)
    token = database.execute(BEGIN, ["http:v1", "released", request("/payments")]).fetchone().token
    database.execute("SELECT idempotency.release_attempt('ada', 'http:v1', 'released', %s)", [token])
    expire_leases(database)
    claim = "SELECT count(*) FROM idempotency.claim_stale_attempts(10, 'http:v1') WHERE state = 'acquired'"
    with database.transaction(force_rollback=True):
        assert value(database, claim) == 2
    database.execute(blocks("reference-recovery.md", "Templates and seeded images", "sql")[-1])
    assert value(database, claim) == 0
    assert retry(database, "http:v1", "/payments", "completed") == ("completed", 201)


class Billing:
    """Collects invoices from a provider that returns the earlier charge for a key that it has seen."""

    def __init__(self, database: psycopg.Connection) -> None:
        database.execute("CREATE TABLE invoice (id serial PRIMARY KEY); SELECT idempotency.create_provider_secret()")
        self.charges: dict[str, str] = {}

    def collect_new_invoice(self, database: psycopg.Connection) -> str:
        def charge(current):
            return self.charges.setdefault(current.provider_key, f"ch_{len(self.charges)}")

        number = value(database, "INSERT INTO invoice DEFAULT VALUES RETURNING id")
        return attempt(database, "billing", "collect:v1", f"invoice-{number}", {"cents": 999}, charge).response


def client(program: str, *arguments: str, stdin: bytes = b"") -> bytes:
    path = os.path.join(os.environ.get("CLIENT_BIN", ""), program)
    return subprocess.run([path, *arguments], input=stdin, stdout=subprocess.PIPE, check=True).stdout


@contextmanager
def restored(dump: bytes) -> Iterator[psycopg.Connection]:
    name = f"{os.environ['PGDATABASE']}_restored"
    client("createdb", "-T", "template0", name)
    try:
        client("pg_restore", "-1", "-d", name, stdin=dump)
        with psycopg.connect(dbname=name, autocommit=True) as connection:
            yield connection
    finally:
        client("dropdb", "--force", name)


def test_a_lost_charge_pays_for_a_new_invoice_after_a_restore(database: psycopg.Connection) -> None:
    billing, dump = Billing(database), client("pg_dump", "-Fc")
    lost = billing.collect_new_invoice(database)
    with restored(dump) as copy:
        assert billing.collect_new_invoice(copy) == lost


def test_a_new_invoice_is_charged_once_the_lost_ids_are_skipped(database: psycopg.Connection) -> None:
    [skip] = blocks("backup.md", "Skip the lost IDs", "pgsql")
    billing, dump = Billing(database), client("pg_dump", "-Fc")
    lost = [billing.collect_new_invoice(database) for _ in range(3)]
    with restored(dump) as copy:
        copy.execute(skip)
        assert billing.collect_new_invoice(copy) not in lost
    assert len(billing.charges) == len(lost) + 1
