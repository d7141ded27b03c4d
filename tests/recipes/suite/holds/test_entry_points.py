"""entry_points.sql lets only webhook create credits."""

import pytest
from faults import count, value
from holding import RESTRICT, balance, expire, hold, row_versions, sweep
from prepaid import EXAMPLE, OWNER, follow, login
from psycopg import errors

BYPASSES = [
    "INSERT INTO idempotency.account VALUES (3, 1000)",
    "UPDATE idempotency.account SET balance = 5000",
    "SELECT idempotency.consume_once('gift', gen_random_uuid(), 1, 5)",
    "SELECT top_up('gift', 1, 5)",
    "SELECT book('gift', 'g', 1, 5)",
    "INSERT INTO ledger VALUES ('purchase', 'forged', 1, -5)",
    "DELETE FROM ledger",
    "INSERT INTO hold VALUES ('forged', 1, 5, now())",
    "UPDATE hold SET amount = 5000",
    "CREATE TABLE billing.mine ()",
]
# Each statement gives a privilege to PUBLIC, or to a role of which webapp is a member.
REMAINING_PRIVILEGES = [
    ("CREATE on schema public", "GRANT CREATE ON SCHEMA public TO PUBLIC"),
    ("CREATE on schema public", "GRANT CREATE ON SCHEMA public TO PUBLIC; SET search_path = ''"),
    (f"CREATE on schema {OWNER}", f"CREATE SCHEMA AUTHORIZATION {OWNER}; GRANT ALL ON SCHEMA {OWNER} TO PUBLIC"),
    ("CREATE on the database", "GRANT ALL ON DATABASE shop TO attempts"),
    ("CREATEROLE", "ALTER ROLE attempts CREATEROLE"),
    *(
        (f"write access to {table}", f"GRANT {privilege} ON {table} TO attempts")
        for table in ("public.ledger", "public.hold", "idempotency.account")
        for privilege in ("INSERT (account_id)", "UPDATE (account_id)", "DELETE", "TRUNCATE", "TRIGGER")
    ),
    *(
        (f"EXECUTE on {function}", f"GRANT EXECUTE ON FUNCTION {function} TO attempts")
        for function in "idempotency.consume_once billing.top_up".split()
        + [f"public.{name}" for name in ("book", "refund", "purchase", "transfer", "hold", "settle")]
    ),
]
WEBHOOK_CALLS = ["SELECT billing.top_up('pay-2', 1, 5)"]
WEBAPP_CALLS = [
    "SELECT billing.open_account(3)",
    """SELECT billing.purchase(1, 'k', '{"amount": 5}')""",
    """SELECT billing.transfer(1, 'k', '{"to": 2, "amount": 5}')""",
    "SELECT billing.refund(1, 'id')",
    "SELECT billing.hold(1, 5)",
    "SELECT billing.settle(1, 'id', 0)",
]


def test_wrappers_do_the_work(admin, app):
    earlier_hold = hold(app)
    follow(RESTRICT)
    with login("webhook") as webhook:
        assert [value(webhook, "SELECT billing.top_up('pay-2', 1, 500)") for _ in range(2)] == [True, False]
    for is_retry in False, True:
        app.execute("SELECT billing.open_account(3)")
        bought = app.execute("""SELECT * FROM billing.purchase(1, 'k', '{"amount": 40}')""").fetchone()
        assert bought.replayed is is_retry
        assert value(app, "SELECT billing.refund(1, %s)", bought.response["purchase_id"]) is not is_retry
        app.execute("""SELECT billing.transfer(1, 'k', '{"to": 3, "amount": 300}')""")
        assert value(app, "SELECT billing.settle(1, %s, 110)", earlier_hold) is not is_retry
    app.execute("SELECT billing.hold(1, 70)")
    assert balance(app) == 1000 + 500 - 300 - 110 - 70
    assert balance(app, 3) == 300
    expire(admin)
    assert sweep(OWNER) == []
    assert balance(app) == 1000 + 500 - 300 - 110


def test_each_role_has_only_its_wrappers(admin):
    for kind in "FUNCTIONS", "SCHEMAS":
        admin.execute(f"ALTER DEFAULT PRIVILEGES FOR ROLE {OWNER} GRANT ALL ON {kind} TO webapp, webhook, attempts")
    follow(RESTRICT)
    others = {"webapp": WEBHOOK_CALLS, "webhook": WEBAPP_CALLS, "attempts": WEBHOOK_CALLS + WEBAPP_CALLS}
    for role, calls in others.items():
        with login(role) as connection:
            for statement in BYPASSES + calls:
                with pytest.raises(errors.InsufficientPrivilege):
                    connection.execute(statement)


def test_wrappers_ignore_temporary_objects(admin, app):
    follow(RESTRICT)
    before = row_versions(admin)
    app.execute("""
        CREATE DOMAIN pg_temp.credits AS bigint;
        CREATE TEMP TABLE ledger (LIKE ledger INCLUDING ALL);
        CREATE TEMP TABLE hold (LIKE hold INCLUDING ALL);
        GRANT ALL ON ledger, hold TO PUBLIC;
        INSERT INTO ledger VALUES ('purchase', 'temporary', 1, -5);
        INSERT INTO hold VALUES ('temporary', 1, 5)""")
    # This call would compile purchase with the temporary domain, which admits a negative amount.
    with pytest.raises(errors.InsufficientPrivilege):
        app.execute("SELECT purchase('{}')")
    for call, message in (
        ("""purchase(1, 'k', '{"amount": -5}')""", "domain (public.)?credits"),
        ("""transfer(1, 'k', '{"to": 2, "amount": -5}')""", "domain (public.)?credits"),
        ("refund(1, 'temporary')", "no such purchase"),
        ("settle(1, 'temporary', 0)", "no such hold"),
    ):
        with pytest.raises(errors.DatabaseError, match=message):
            app.execute(f"SELECT billing.{call}")
    assert row_versions(admin) == before


@pytest.mark.parametrize("call", ["hold(1, 5)", "hold(1, 5, 'call')"])
def test_hold_ignores_a_temporary_debt(admin, app, call):
    follow(RESTRICT)
    app.execute("""CREATE TEMP TABLE hold (LIKE hold INCLUDING ALL); GRANT ALL ON hold TO PUBLIC;
                   INSERT INTO hold VALUES ('temporary', 1, 5000, NULL, 1, true)""")
    app.execute(f"SELECT billing.{call}")
    assert balance(app) == 995


def test_wrapper_passes_the_call(admin, app):
    follow(RESTRICT)
    app.execute("SELECT billing.settle(1, billing.hold(1, 5, 'call'), 5)")
    with pytest.raises(errors.UniqueViolation, match="already been charged"):
        app.execute("SELECT billing.hold(1, 5, 'call')")
    assert value(app, "SELECT credit_statement(1)")["balance"] == 995


@pytest.mark.parametrize("owner", [OWNER, "webapp"])
def test_file_rejects_another_schema_named_billing(admin, owner):
    admin.execute(f"CREATE SCHEMA billing AUTHORIZATION {owner}")
    if owner == "webapp":
        admin.execute("CREATE FUNCTION billing.open_account() RETURNS int RETURN 1")
    with pytest.raises(RuntimeError, match='schema "billing" already exists'):
        follow(RESTRICT)


@pytest.fixture
def member(admin):
    """webapp does not inherit this role's privileges, but could use them with SET ROLE."""
    admin.execute("ALTER ROLE webapp NOINHERIT; GRANT attempts TO webapp")
    yield
    admin.execute("REVOKE attempts FROM webapp; ALTER ROLE webapp INHERIT")


def test_file_rejects_a_remaining_bypass(admin, member):
    with login(OWNER) as owner:
        owner.execute("SELECT idempotency.grant_idempotency('attempts', 'use', '{*}')")
    with pytest.raises(RuntimeError, match="could still create credits: role attempts has EXECUTE"):
        follow(RESTRICT)
    assert count(admin, "pg_namespace WHERE nspname = 'billing'") == 0


def test_check_reports_each_privilege(admin, member):
    follow(RESTRICT)
    check = "DO $$" + (EXAMPLE / "entry_points.sql").read_text().rpartition("DO $$")[2]
    for privilege, statement in REMAINING_PRIVILEGES:
        with admin.transaction(force_rollback=True):
            admin.execute(f"{statement}; SET ROLE {OWNER}")
            with pytest.raises(errors.RaiseException, match=f"could still create credits: role \\w+ has {privilege}"):
                admin.execute(check)
