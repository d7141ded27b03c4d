"""What the framework pages teach: the checks, POST /invitations, the migration, the purge, and the Fetch API."""

import os
import subprocess
import uuid
from contextlib import closing

import psycopg
import pytest
from manual import send_twice
from support import FINAL_UNKNOWN, TYPESCRIPT_EXAMPLES, age, attention, expire_leases, until, waiting_backend

pytestmark = [pytest.mark.once, pytest.mark.direct]
FETCH = """
import { createOrder, createPayment, invite, pool } from './dist/fetch_routes.js';
for (const handler of [createOrder, createOrder, createPayment, createPayment, invite, invite]) {
  const headers = { Authorization: `Bearer ${process.env.CUSTOMER}`, 'Idempotency-Key': 'k' };
  const body = JSON.stringify({ item: 'lamp', order: Number(process.env.ORDER), email: 'bob@example.com' });
  const response = await handler(new Request('http://127.0.0.1/', { method: 'POST', headers, body }));
  await response.text();
  console.log(response.status, response.headers.get('Idempotent-Replayed'));
}
await pool.end();
"""


def run(command, **variables):
    return subprocess.check_output(command, cwd=TYPESCRIPT_EXAMPLES, env=os.environ | variables, text=True, timeout=600)


def invite(client, email):
    return client.retry("/invitations", {"email": email})


def test_request_sent_twice_writes_one_row(app, client):
    responses = send_twice(f"http://127.0.0.1:{app.port}", client.name)
    assert (responses, client.count()) == ([(201, False), (201, True)], 1)


def test_invitation_is_sent_once(app, client):
    email = f"{client.name}@example.com"
    first, retry = invite(client, email), invite(client, email)
    assert (first.status, first.replayed, retry.body, retry.replayed) == (201, False, first.body, True)
    assert (client.count("invitations"), app.output().count(f"invitation sent to {email}")) == (1, 1)


def test_failed_invitation_needs_only_the_purge(app, client, database):
    first, retry = invite(client, "typo"), invite(client, "typo")
    assert (first.status, first.replayed, retry.problem) == (500, False, FINAL_UNKNOWN)
    rows = 0 if app.name == "django_atomic" else 1  # ATOMIC_REQUESTS rolls the row back.
    assert (client.count("invitations"), attention(client)) == (rows, {})
    age(client, "8 days")
    until(lambda: database.execute("SELECT idempotency.purge_idempotency_batch(1000) = 0").fetchone()[0])
    assert client.state("app:v1") is None


def test_killed_invitation_gets_a_final_500(app, client, database, connect):
    with connect() as blocker:
        blocker.execute("LOCK invitations")
        with closing(client.start("/invitations", {"email": "bob@example.com"})):
            waiting_backend(database, "relation")
            app.kill_and_restart()
    until(lambda: expire_leases(client) or client.send("/invitations", {"email": "bob@example.com"}).status != 409)
    assert (invite(client, "bob@example.com").problem, attention(client)) == (FINAL_UNKNOWN, {})


@pytest.mark.only("express")
def test_typescript_migration(database):
    name = f"migrated_{uuid.uuid4().hex}"
    database.execute(f"CREATE DATABASE {name} OWNER owner")
    run(["node", "dist/migration.js"], PGUSER="owner", PGDATABASE=name)
    with psycopg.connect(dbname=name) as migrated:
        query = "SELECT operation, reconcile IS FALSE FROM idempotency.operation_contract WHERE retention = '7 days'"
        assert sorted(migrated.execute(query)) == [("app:v1", True), ("http:v1", False)]
    database.execute(f"DROP DATABASE {name} WITH (FORCE)")


@pytest.mark.only("express")
def test_purge_deletes_an_expired_key(client):
    invite(client, "bob@example.com")
    until(lambda: client.state("app:v1") == "completed")
    age(client, "8 days")
    run(["node", "dist/purge.js"], PGUSER="jobs")
    assert client.state("app:v1") is None


@pytest.mark.only("hono")
def test_fetch_handlers(customer, stripe):
    variables = stripe.environment | {"CUSTOMER": customer.name, "ORDER": str(*customer.new_orders())}
    output = run(["node", "--input-type=module", "-e", FETCH], PGUSER="shop", **variables)
    twice = ["201 null", "201 true"]
    assert output.splitlines() == [*twice, *twice, "invitation sent to bob@example.com", *twice]
    assert (customer.count(), len(customer.rows("paid")), stripe.calls["confirm"]) == (2, 1, 1)
