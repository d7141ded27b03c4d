"""The path that the framework pages teach: POST /renewals, its recovery job, and the purge."""

import json
import os
import subprocess
import sys
import uuid

import pytest
from support import EXAMPLES, until
from test_incidents import age

pytestmark = [pytest.mark.once, pytest.mark.direct]
WITH_RENEWALS = pytest.mark.only("django", "fastapi", "flask", "express", "fastify", "hono", "nestjs")
JOBS = {
    "django": [sys.executable, "-c", "import django_recover; django_recover.Command().handle()"],
    "flask": [sys.executable, "recover_renewals.py"],
    "express": ["node", "dist/recover_renewals.js"],
}
FETCH = """
import { createOrder, pool, renew } from './dist/fetch_routes.js';
for (const [handler, key] of [[createOrder, 'a'], [createOrder, 'a'], [renew, 'b'], [renew, 'b']]) {
  const headers = { Authorization: `Bearer ${process.env.CUSTOMER}`, 'Idempotency-Key': key };
  const body = '{"item": "lamp", "cents": 100}';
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


@WITH_RENEWALS
@pytest.mark.parametrize(("cents", "status", "rows"), [(100, 201, 1), (402, 402, 0)])
def test_renewal_is_replayed(client, provider, cents, status, rows):
    first, retry = renew(client, cents), renew(client, cents)
    assert (first.status, first.replayed, retry.status, retry.replayed) == (status, False, status, True)
    assert (retry.body, len(provider.calls), client.count("renewals")) == (first.body, 1, rows)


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
    assert output.splitlines() == ["201 null", "201 true"] * 2
    assert (client.count(), client.count("renewals"), len(provider.calls)) == (1, 1, 1)
