"""The calls and checks that the tests of holds share."""

import uuid
from pathlib import Path

import psycopg
from faults import value
from manual import blocks
from prepaid import OWNER, REFERENCE, create_roles, follow, login

[LOAD] = blocks("accounts.md", "Set it up", "sh run")
RESTRICT, REVOKE, UPDATE = (
    "cd examples/prepaid-credits; " + blocks(REFERENCE, heading, "sh")[0]
    for heading in ("Restrict the web role", "After a restore", "Update from 0.16.0")
)
RELEASES = "0.16.0", "0.17.0"
UNLOAD = """DROP TABLE ledger, hold CASCADE; DROP DOMAIN credits CASCADE;
            DROP ROUTINE IF EXISTS book, refund, purchase, transfer, settle, release_holds, credit_statement"""
INSTALL = {
    "extension": "psql -X -c 'CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA idempotency'",
    "sql_edition": blocks("hosted.md", "Install", "sh")[0],
}
LEVELS = "read committed", "repeatable read", "serializable"


def on_server(*statements):
    with psycopg.connect(dbname="postgres", autocommit=True) as server:
        for statement in statements:
            server.execute(statement)


def install(edition, name):
    """Creates a database whose owner installs the edition."""
    with psycopg.connect(dbname="postgres", autocommit=True) as server:
        create_roles(server, OWNER, "webapp", "webhook", "attempts")
    on_server(f"CREATE DATABASE {name} OWNER {OWNER} TEMPLATE template0")
    follow(INSTALL[edition], PGDATABASE=name)


def isolate(monkeypatch, level):
    """Sets the isolation level of new connections."""
    monkeypatch.setenv("PGOPTIONS", "-c default_transaction_isolation=" + level.replace(" ", "\\ "))


def load_released(*names, release="0.16.0"):
    """Replaces the example's objects with those that these released files create. Account 1 gets 1000 credits."""
    with login(OWNER) as owner:
        owner.execute(f"{UNLOAD}; UPDATE idempotency.account SET balance = 0")
        for name in names:
            owner.execute((Path(__file__).with_name(release) / f"{name}.sql").read_text())
        top_up(owner, 1000)


def hold(app, estimate=220, buyer=1):
    return value(app, "SELECT hold(%s, %s)", buyer, estimate)


def settle(app, hold_id, cost, buyer=1):
    return value(app, "SELECT settle(%s, %s, %s)", buyer, hold_id, cost)


def top_up(app, amount, account=1):
    app.execute("SELECT top_up(%s, %s, %s)", [str(uuid.uuid4()), account, amount])


def balance(connection, account=1):
    return value(connection, "SELECT balance FROM idempotency.account WHERE account_id = %s", account)


def expire(admin):
    """Ages the open holds past their lifetime."""
    admin.execute("UPDATE hold SET expires_at = expires_at - interval '61 minutes' WHERE expires_at > now()")


def sweep(role="webapp"):
    """Runs the job in a new session, and returns its warnings."""
    warnings = []
    with login(role) as job:
        job.add_notice_handler(lambda notice: warnings.append(notice.message_primary))
        job.execute("CALL release_holds()")
    return warnings


def age_records(admin):
    """Makes the records of all debits and credits due for the purge."""
    admin.execute("""UPDATE idempotency.request_result SET created_at = now() - interval '1 year';
                     UPDATE idempotency.processed_message SET processed_at = now() - interval '1 year'""")


def row_versions(admin):
    """Changes with any write to the holds, the ledger or the balances."""
    query = "SELECT t::text, xmin::text FROM {} AS t ORDER BY 1"
    return [admin.execute(query.format(table)).fetchall() for table in ("hold", "ledger", "idempotency.account")]
