"""The path that the framework pages teach: POST /invitations, POST /renewals, its recovery job, and the purge."""

import json
import os
import subprocess
import sys
import uuid
from contextlib import closing

import psycopg
import pytest
from support import EXAMPLES, FINAL_UNKNOWN, App, Client, Response, expire_leases, until, waiting_backend
from test_incidents import age, attention

pytestmark = [pytest.mark.once, pytest.mark.direct]
WITH_RENEWALS = pytest.mark.only("django", "fastapi", "flask", "express", "fastify", "hono", "nestjs")
JOBS = {
    "django": [sys.executable, "-c", "import django_recover; django_recover.Command().handle()"],
    "flask": [sys.executable, "recover_renewals.py"],
    "express": ["node", "dist/recover_renewals.js"],
}
FETCH = """
import { createOrder, invite, pool, renew } from './dist/fetch_routes.js';
for (const handler of [createOrder, createOrder, renew, renew, invite, invite]) {
  const headers = { Authorization: `Bearer ${process.env.CUSTOMER}`, 'Idempotency-Key': 'k' };
  const body = '{"item": "lamp", "cents": 100, "email": "bob@example.com"}';
  const response = await handler(new Request('http://127.0.0.1/', { method: 'POST', headers, body }));
  await response.text();
  console.log(response.status, response.headers.get('Idempotent-Replayed'));
}
await pool.end();
"""


@pytest.fixture(scope="session")
def job_role(database):
    """A role with only the privileges that the manual gives the jobs."""
    role = f"jobs_{uuid.uuid4().hex}"
    database.execute(f"""
        CREATE ROLE {role} LOGIN;
        SET LOCAL ROLE owner;
        GRANT USAGE ON SCHEMA idempotency TO {role};
        SELECT idempotency.grant_idempotency('{role}', 'operate', scopes => '{{*}}');
        GRANT SELECT, INSERT ON renewals TO {role}""")
    return role


def run(command, provider, **variables):
    environment = os.environ | {"PROVIDER_URL": provider.url} | variables
    return subprocess.check_output(command, cwd=EXAMPLES, env=environment, text=True, timeout=600)


def renew(client, cents, key="k"):
    return client.retry("/renewals", {"cents": cents}, key=key)


def invite(client: Client, email: str) -> Response:
    return client.retry("/invitations", {"email": email})


def test_invitation_is_sent_once(app: App, client: Client) -> None:
    email = f"{client.name}@example.com"
    first, retry = invite(client, email), invite(client, email)
    assert (first.status, first.replayed, retry.body, retry.replayed) == (201, False, first.body, True)
    assert (client.count("invitations"), app.output().count(f"invitation sent to {email}")) == (1, 1)


def test_failed_invitation_needs_only_the_purge(app: App, client: Client, database: psycopg.Connection) -> None:
    first, retry = invite(client, "typo"), invite(client, "typo")
    assert (first.status, first.replayed, retry.problem) == (500, False, FINAL_UNKNOWN)
    rows = 0 if app.name == "django_atomic" else 1  # ATOMIC_REQUESTS rolls the row back.
    assert (client.count("invitations"), attention(client)) == (rows, {})
    age(client, "8 days")
    until(lambda: database.execute("SELECT idempotency.purge_idempotency_batch(1000) = 0").fetchone()[0])
    assert client.state("app:v1") is None


def test_killed_invitation_gets_a_final_500(app: App, client: Client, database: psycopg.Connection) -> None:
    with psycopg.connect(database.info.dsn) as blocker:
        blocker.execute("LOCK invitations")
        with closing(client.start("/invitations", {"email": "bob@example.com"})):
            waiting_backend(database, "relation")
            app.kill_and_restart()
    until(lambda: expire_leases(client) or client.send("/invitations", {"email": "bob@example.com"}).status != 409)
    assert (invite(client, "bob@example.com").problem, attention(client)) == (FINAL_UNKNOWN, {})


@pytest.mark.only("express")
def test_typescript_migration(database: psycopg.Connection) -> None:
    name = f"migrated_{uuid.uuid4().hex}"
    database.execute(f"CREATE DATABASE {name} OWNER owner")
    variables = {"PGUSER": "owner", "PGDATABASE": name}
    subprocess.run(["node", "dist/migration.js"], cwd=EXAMPLES, env=os.environ | variables, check=True, timeout=600)
    with psycopg.connect(dbname=name) as migrated:
        query = "SELECT operation, retention::text FROM idempotency.operation_contract WHERE NOT reconcile"
        assert migrated.execute(query).fetchall() == [("app:v1", "7 days")]
    database.execute(f"DROP DATABASE {name} WITH (FORCE)")


@WITH_RENEWALS
@pytest.mark.parametrize(("cents", "status", "rows"), [(100, 201, 1), (402, 402, 0)])
def test_renewal_is_replayed(client, provider, cents, status, rows):
    first, retry = renew(client, cents), renew(client, cents)
    assert (first.status, first.replayed, retry.status, retry.replayed) == (status, False, status, True)
    assert (retry.body, len(provider.calls), client.count("renewals")) == (first.body, 1, rows)


@WITH_RENEWALS
def test_renewal_without_an_amount_leaves_no_unknown_key(client, provider):
    first, retry = (client.retry("/renewals", {"amount": 100}, key="k") for _ in range(2))
    assert first.status == retry.status and first.status in (402, 422)
    assert not provider.charges


@pytest.mark.only(*JOBS)
def test_job_resolves_unknown_renewals(app, client, provider, job_role):
    amounts = {"charged": 500, "not received": 503}
    for key, cents in amounts.items():
        assert renew(client, cents, key).status == 500
        assert renew(client, cents, key).problem == (409, "outcome_unknown")
    [charge] = provider.charges.values()
    age(client, "21 minutes")
    run(JOBS[app.framework], provider, PGUSER=job_role)

    recovered, rerun = (renew(client, cents, key) for key, cents in amounts.items())
    assert (recovered.status, recovered.replayed, json.loads(recovered.body)) == (201, True, {"charge": charge})
    assert (rerun.status, rerun.replayed) == (201, False)
    assert (len(provider.calls), len(provider.charges), client.count("renewals")) == (3, 2, 2)


@pytest.mark.only("express")
def test_purge_deletes_an_expired_key(client, provider, job_role):
    renew(client, 100)
    until(lambda: client.state("renew:v1") == "completed")
    age(client, "91 days")
    run(["node", "dist/purge.js"], provider, PGUSER=job_role)
    assert client.state("renew:v1") is None


@pytest.mark.only("hono")
def test_fetch_handlers(client, provider):
    output = run(["node", "--input-type=module", "-e", FETCH], provider, PGUSER="shop", CUSTOMER=client.name)
    twice = ["201 null", "201 true"]
    assert output.splitlines() == [*twice, *twice, "invitation sent to bob@example.com", *twice]
    assert (client.count(), client.count("renewals"), len(provider.calls)) == (1, 1, 1)
