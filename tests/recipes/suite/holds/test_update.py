"""update.sql on the files of 0.16.0 and 0.17.0, and the grants that default privileges add."""

import pytest
from faults import count, value
from holding import (
    LOAD,
    RELEASES,
    RESTRICT,
    REVOKE,
    UNLOAD,
    UPDATE,
    balance,
    hold,
    load_released,
    on_server,
    row_versions,
    settle,
)
from prepaid import EXAMPLE, OWNER, as_role, create_roles, follow, login
from psycopg import errors

OBJECTS = """
    SELECT pg_get_functiondef(oid) || proowner::regrole::text
           || ARRAY(SELECT unnest(coalesce(proacl, acldefault('f', proowner)))::text ORDER BY 1)::text
      FROM pg_proc WHERE pronamespace::regnamespace::text IN ('public', 'billing')
    UNION ALL SELECT indexdef FROM pg_indexes WHERE schemaname = 'public'
    UNION ALL SELECT relname || relacl::text FROM pg_class WHERE relname IN ('ledger', 'hold')
    UNION ALL SELECT (table_name, column_name, ordinal_position, data_type, column_default, is_nullable)::text
                FROM information_schema.columns WHERE table_schema = 'public'
    UNION ALL SELECT o::text FROM idempotency.idempotency_operations AS o
    ORDER BY 1"""
FORGERIES = "INSERT INTO hold VALUES ('forged', 1, 5, now())", "INSERT INTO ledger VALUES ('purchase', 'forged', 1, -5)"


@pytest.mark.parametrize("wrappers", [[], ["entry_points"]], ids=["plain", "wrappers"])
def test_update_matches_a_new_installation(admin, wrappers):
    if wrappers:
        follow(RESTRICT)
    new = admin.execute(OBJECTS).fetchall()
    for release in RELEASES:
        admin.execute("""DROP SCHEMA IF EXISTS billing CASCADE;
                         DELETE FROM idempotency.operation_contract WHERE operation = 'metered:v1'""")
        load_released("ledger", "holds", *wrappers, release=release)
        for _ in range(2):
            follow(UPDATE)
            assert admin.execute(OBJECTS).fetchall() == new, release


def test_update_keeps_rows_edits_and_retentions(admin, app):
    load_released("ledger", "holds")
    running, debt = hold(app, 100), hold(app, 50)
    settle(app, debt, 950)
    as_role(admin, OWNER).execute("""
        CREATE OR REPLACE FUNCTION purchase(request jsonb) RETURNS jsonb RETURN '"edited"'::jsonb;
        SELECT idempotency.configure_operation(name, '{"retention": "1 year"}')
          FROM unnest('{debit:v1,consume:v1,purchase:v1,transfer:v1,metered:v1}'::text[]) AS name""")
    follow(UPDATE)
    assert value(app, "SELECT purchase('{}')") == "edited"
    assert count(admin, "idempotency.idempotency_operations WHERE retention = '1 year'") == 5
    settle(app, running, 10)
    hold(app, 5)
    assert balance(app) == 1000 - 10 - 950 - 5


def test_update_keeps_the_calls_of_0_17(admin, app):
    load_released("ledger", "holds", release="0.17.0")
    app.execute("SELECT settle(1, hold(1, 220, 'paid'), 110), hold(1, 50, 'running')")
    before = row_versions(admin)
    follow(UPDATE)
    assert row_versions(admin) == before
    statement = value(app, "SELECT credit_statement(1)")
    assert statement["held"] == 50
    assert [each["call_id"] for each in statement["bookings"]] == ["running", "paid", "paid", "paid", None]


def test_update_discards_no_edit_of_the_statement(admin):
    load_released("ledger", "holds", release="0.17.0")
    admin.execute("""CREATE OR REPLACE FUNCTION credit_statement(account bigint, before timestamptz DEFAULT NULL)
                     RETURNS jsonb RETURN '{}'::jsonb""")
    with pytest.raises(RuntimeError, match="function credit_statement.* has been edited"):
        follow(UPDATE)


@pytest.mark.parametrize(
    "edit",
    [
        "CREATE OR REPLACE FUNCTION refund(buyer bigint, purchase_id text) RETURNS boolean RETURN false",
        "ALTER FUNCTION book SECURITY DEFINER",
        "ALTER FUNCTION hold SET search_path = public",
    ],
)
def test_update_discards_no_edit(admin, edit):
    load_released("ledger", "holds")
    admin.execute(edit)
    with pytest.raises(RuntimeError, match="has been edited"):
        follow(UPDATE)


def test_update_finds_the_objects_in_another_schema(admin, app):
    load_released("ledger", "holds")
    admin.execute(f"ALTER SCHEMA public RENAME TO shop; CREATE SCHEMA public AUTHORIZATION {OWNER}")
    follow(UPDATE, PGOPTIONS="-c search_path=public,shop")
    app.execute("SET search_path = public, shop")
    assert settle(app, hold(app), 110) is True
    assert count(admin, "pg_proc WHERE pronamespace = 'public'::regnamespace") == 0


def test_update_by_a_superuser_keeps_the_wrappers_owner(admin):
    load_released("ledger", "holds", "entry_points")
    follow(UPDATE, role=admin.info.user)
    assert value(admin, "SELECT proowner::regrole::text FROM pg_proc WHERE oid = 'billing.hold'::regproc") == OWNER


def test_update_after_loading_holds_onto_the_ledger(admin, app):
    load_released("ledger")
    follow(LOAD.replace("-f examples/prepaid-credits/ledger.sql", "") + UPDATE)
    app.execute("SELECT settle(1, hold(1, 220, 'call'), 110)")
    assert balance(app) == 890


@pytest.fixture
def defaults(admin):
    """The owner's new tables and functions are granted to anon, and analyst may read the tables."""
    create_roles(admin, "anon", "analyst")
    grants = "ALL ON TABLES TO anon, webapp", "ALL ON FUNCTIONS TO anon", "SELECT ON TABLES TO analyst"
    for grant in grants:
        admin.execute(f"ALTER DEFAULT PRIVILEGES FOR ROLE {OWNER} IN SCHEMA public GRANT {grant}")
    yield
    on_server("DROP DATABASE IF EXISTS restored WITH (FORCE)")


def check_no_forgery(*roles):
    for role in roles:
        with login(role) as connection:
            for statement in FORGERIES:
                with pytest.raises(errors.InsufficientPrivilege):
                    connection.execute(statement)


def test_files_revoke_default_grants(admin, defaults):
    admin.execute(UNLOAD)
    follow(LOAD)
    check_no_forgery("anon")


def test_update_revokes_default_grants(admin, app, defaults):
    load_released("ledger", "holds")
    admin.execute("GRANT INSERT ON ledger TO PUBLIC")
    admin.execute("GRANT INSERT (hold_id, account_id, amount, expires_at) ON hold TO webhook")
    follow(UPDATE)
    check_no_forgery("anon", "webhook")
    assert value(admin, "SELECT has_table_privilege('anon', 'ledger', 'SELECT')") is False
    assert value(admin, "SELECT has_table_privilege('analyst', 'ledger', 'SELECT')") is True
    assert settle(app, hold(app), 110) is True


def test_update_keeps_what_the_application_had_through_a_group(admin, app, defaults):
    load_released("ledger", "holds")
    admin.execute("REVOKE ALL ON ledger, hold FROM webapp; GRANT anon TO webapp")
    try:
        follow(UPDATE)
    finally:
        admin.execute("REVOKE anon FROM webapp")
    check_no_forgery("anon")
    assert settle(app, hold(app), 110) is True


def test_update_closes_the_wrappers_to_default_grants(admin, app, defaults):
    for kind in "SCHEMAS", "FUNCTIONS":
        admin.execute(f"ALTER DEFAULT PRIVILEGES FOR ROLE {OWNER} GRANT ALL ON {kind} TO anon, webapp, webhook")
    load_released("ledger", "holds", "entry_points")
    follow(UPDATE)
    with login("anon") as anon, pytest.raises(errors.InsufficientPrivilege):
        anon.execute("SELECT billing.top_up('gift', 1, 5)")
    with login("webhook") as webhook:
        webhook.execute("SELECT billing.top_up('pay-2', 1, 5)")
    app.execute("SELECT billing.hold(1, 1005)")


@pytest.mark.parametrize("roles", ["webapp, webhook", "PUBLIC"])
def test_update_leaves_the_web_role_its_wrappers(admin, app, roles):
    load_released("ledger", "holds", "entry_points")
    admin.execute(f"GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA billing TO {roles}")
    follow(UPDATE)
    with pytest.raises(errors.InsufficientPrivilege):
        app.execute("SELECT billing.top_up('gift', 1, 5)")
    with login("webhook") as webhook:
        webhook.execute("SELECT billing.top_up('pay-2', 1, 5)")
    app.execute("SELECT billing.hold(1, 1005)")


def test_wrappers_are_closed_to_a_role_that_can_use_every_schema(admin, defaults):
    admin.execute(f"ALTER DEFAULT PRIVILEGES FOR ROLE {OWNER} GRANT ALL ON FUNCTIONS TO anon")
    follow(RESTRICT)
    admin.execute("GRANT USAGE ON SCHEMA billing TO anon")  # As pg_read_all_data does.
    with login("anon") as anon, pytest.raises(errors.InsufficientPrivilege, match="function top_up"):
        anon.execute("SELECT billing.top_up('gift', 1, 5)")


def test_update_does_not_take_a_stray_grant_for_use_access(admin, defaults):
    load_released("ledger", "holds")
    admin.execute("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA idempotency TO anon")
    follow(UPDATE)
    check_no_forgery("anon")


def test_update_does_not_lock_out_a_renamed_webhook(admin, defaults):
    load_released("ledger", "holds", "entry_points")
    admin.execute("REVOKE ALL ON FUNCTION billing.top_up FROM webhook")
    admin.execute("GRANT EXECUTE ON ALL FUNCTIONS IN SCHEMA billing TO analyst")
    with pytest.raises(RuntimeError, match="no role could call billing.top_up"):
        follow(UPDATE)


def test_update_stops_at_a_top_up_that_a_role_has_passed_on(admin, defaults):
    load_released("ledger", "holds", "entry_points")
    admin.execute("GRANT EXECUTE ON FUNCTION billing.top_up TO webhook WITH GRANT OPTION")
    as_role(admin, "webhook").execute("GRANT EXECUTE ON FUNCTION billing.top_up TO webapp")
    with pytest.raises(RuntimeError, match="could not revoke billing.top_up from webapp"):
        follow(UPDATE)


@pytest.fixture
def other_owner(admin, defaults):
    admin.execute(f"ALTER TABLE hold OWNER TO analyst; GRANT ALL ON hold TO {OWNER}, anon")


def test_owner_of_the_edition_keeps_its_grants(admin, other_owner):
    follow(REVOKE, role=admin.info.user)
    assert value(admin, f"SELECT has_table_privilege('{OWNER}', 'hold', 'INSERT')") is True
    check_no_forgery("anon")


def test_revocation_that_would_have_no_effect_fails(other_owner):
    with pytest.raises(RuntimeError, match="must be owner of table hold"):
        follow(REVOKE)


@pytest.mark.parametrize("privilege", ["INSERT", "INSERT (hold_id)"])
@pytest.mark.parametrize(("grantor", "grantee"), [("anon", "webapp"), ("webapp", "analyst")])
def test_update_stops_at_a_grant_that_a_role_has_passed_on(admin, defaults, grantor, grantee, privilege):
    load_released("ledger", "holds")
    admin.execute(f"GRANT INSERT ON hold TO {grantor} WITH GRANT OPTION")
    as_role(admin, grantor).execute(f"GRANT {privilege} ON hold TO {grantee}")
    with pytest.raises(RuntimeError, match=f"role {grantor} has passed on its privileges on hold"):
        follow(UPDATE)


def test_update_adds_no_default_grant_to_hold(admin, defaults):
    load_released("ledger", "holds", "entry_points")
    admin.execute("REVOKE ALL ON FUNCTION hold FROM anon")
    follow(UPDATE)
    assert value(admin, "SELECT has_function_privilege('anon', 'hold'::regproc, 'EXECUTE')") is False


def test_application_works_again_after_a_restore_with_its_default_grants(admin, defaults, monkeypatch):
    on_server(f"CREATE DATABASE restored OWNER {OWNER} TEMPLATE template0")
    grants = ";".join(f"ALTER DEFAULT PRIVILEGES GRANT ALL ON {it} TO webapp" for it in ("TABLES", "FUNCTIONS"))
    follow(f'psql -X -d restored -c "{grants}"; pg_dump -Fc shop | pg_restore -1 -d restored')
    monkeypatch.setenv("PGDATABASE", "restored")
    follow(REVOKE)
    with login(OWNER) as owner:
        for name in "ledger", "holds":
            owner.execute((EXAMPLE / f"{name}.sql").read_text().rpartition("\n\n")[2])
    with login() as app:
        assert settle(app, hold(app), 110) is True


def test_grants_that_a_restore_brings_back_are_revoked(admin, defaults, monkeypatch):
    follow(RESTRICT)
    on_server(f"CREATE DATABASE restored OWNER {OWNER} TEMPLATE template0")
    grants = ";".join(f"ALTER DEFAULT PRIVILEGES GRANT ALL ON {it} TO anon, webapp" for it in ("TABLES", "FUNCTIONS"))
    follow(f'psql -X -d restored -c "{grants}"; pg_dump -Fc shop | pg_restore -1 -d restored')
    monkeypatch.setenv("PGDATABASE", "restored")
    with login("anon") as anon, anon.transaction(force_rollback=True):
        anon.execute(FORGERIES[0])
    follow(REVOKE)
    check_no_forgery("anon", "webapp")
    with login() as app:
        assert count(app, "ledger") == 2
        follow(RESTRICT)
        for statement in "SELECT billing.top_up('gift', 1, 5)", "UPDATE idempotency.account SET balance = 5000":
            with pytest.raises(errors.InsufficientPrivilege):
                app.execute(statement)
        app.execute("SELECT billing.hold(1, 5)")
