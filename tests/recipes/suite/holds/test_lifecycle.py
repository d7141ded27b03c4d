"""The files load on top of a copied recipe, and their data survives the manual's restore and switches of editions."""

import pytest
from faults import count, value
from holding import LOAD, RESTRICT, balance, expire, hold, install, on_server, settle, sweep
from manual import ROOT, Recipe, blocks, run
from prepaid import BOOK_0_13, EXAMPLE, OWNER, follow, login
from psycopg import errors

# The first version whose pg_dump has --exclude-extension.
DUMP_VERSION = 170000


def test_page_agrees_with_the_example():
    [code] = blocks("accounts.md", "Purchases and transfers", "pgsql")
    assert code in (EXAMPLE / "ledger.sql").read_text()


def test_page_works_after_the_readme(admin):
    """The README's first examples open account 1."""
    with login(OWNER) as owner:
        run(owner, Recipe("accounts.md", "Try it", "Holds").statements)
    assert balance(admin, 11) == 700 - 110


def test_files_load_on_top_of_a_copied_recipe(admin, app):
    with login(OWNER) as owner:
        owner.execute(f"DROP ROUTINE hold, settle, release_holds, credit_statement; DROP TABLE hold; {BOOK_0_13}")
    app.execute("SELECT top_up('pay-2', 1, 500)")
    follow(LOAD.replace("-f examples/prepaid-credits/ledger.sql", "") + RESTRICT)
    app.execute("SELECT billing.settle(1, billing.hold(1, 220), 330)")
    with login("webhook") as webhook:
        assert value(webhook, "SELECT billing.top_up('pay-2', 1, 500)") is False
    assert balance(app) == 1170


@pytest.fixture
def holds(admin, app):
    """A hold in each state, and one that is due for the job, behind the wrappers."""
    released = hold(app, 10)
    expire(admin)
    sweep()
    hold(app, 20)
    expire(admin)
    holds = {"released": released, "open": hold(app, 30), "paid": hold(app, 40), "unpaid": hold(app, 50)}
    settle(app, holds["paid"], 45)
    settle(app, holds["unpaid"], 2000)
    follow(RESTRICT)
    yield holds
    on_server("DROP DATABASE IF EXISTS restored WITH (FORCE)", "DROP DATABASE IF EXISTS moved WITH (FORCE)")


def check_holds_continue(holds):
    with login() as app, login("webhook") as webhook, login(OWNER) as owner:
        assert balance(app) == 1000 - 20 - 30 - 45 - 50
        assert sweep(OWNER) == []
        for state, cost, is_new in ("released", 1, True), ("open", 2, True), ("paid", 45, False):
            assert value(app, "SELECT billing.settle(1, %s, %s)", holds[state], cost) is is_new
        with pytest.raises(errors.RaiseException, match="insufficient balance"):
            app.execute("SELECT billing.hold(1, 7)")
        for call in "billing.top_up('gift', 1, 5)", "idempotency.consume_once('gift', gen_random_uuid(), 1, 5)":
            with pytest.raises(errors.InsufficientPrivilege):
                app.execute(f"SELECT {call}")
        webhook.execute("SELECT billing.top_up('pay-2', 1, 2000)")
        app.execute("SELECT billing.hold(1, 7)")
        assert balance(app) == 1000 - 1 - 2 - 45 - 7
        assert count(owner, "idempotency.verify_idempotency()") == 0


def test_dump_and_restore(admin, holds, monkeypatch, tmp_path):
    headings = "Back up", "If one role owns everything", "Finish the restore"
    commands = "".join(blocks("backup.md", heading, "sh")[0] for heading in headings)
    follow(commands, role=admin.info.user, folder=tmp_path)
    monkeypatch.setenv("PGDATABASE", "restored")
    check_holds_continue(holds)


@pytest.mark.parametrize("edition", ["sql_edition"])
def test_switch_to_the_extension(admin, app, holds):
    for connection in admin, app:
        connection.close()
    [switch] = blocks("switch-editions.md", "Move to the extension", "sh")
    follow(switch, folder=ROOT / "sql/hosted", DATABASE_URL="dbname=shop")
    with login(OWNER) as owner:
        assert count(owner, "pg_extension WHERE extname = 'idempotency'") == 1
    check_holds_continue(holds)


@pytest.mark.extension
def test_switch_from_the_extension(admin, holds, monkeypatch, tmp_path):
    if admin.info.server_version < DUMP_VERSION:
        pytest.skip("the move needs the client programs of PostgreSQL 17")
    install("sql_edition", "moved")
    follow(*blocks("switch-editions.md", "Move from the extension", "sh"), folder=tmp_path, OLD="shop", NEW="moved")
    monkeypatch.setenv("PGDATABASE", "moved")
    with login(OWNER) as owner:  # The page's step "Grant access again".
        owner.execute("GRANT SELECT ON idempotency.account TO webapp")
    check_holds_continue(holds)
