"""Without the setting for its schema, the file never puts an empty copy next to an installation by accident."""

import pytest

pytestmark = pytest.mark.hosted

FILE = "sql/hosted/idempotency.sql"
INSTALLED = "SELECT relnamespace::regnamespace::text FROM pg_class WHERE relname = 'idempotency_record' ORDER BY 1"
# A pooler that drops PGOPTIONS leaves the default, and a migration tool sets public.
DEFAULT, PUBLIC = "RESET search_path", "SET search_path = public"
EMPTY = "CREATE SCHEMA idempotency"
NOTHING = "SELECT WHERE false"


def named(schema):
    return f"SET idempotency_sql.install_schema = {schema}"


# The existing installations, further set-up, the statement before the file, and its SQLSTATE or the installations.
CASES = {
    "empty_schema_by_default": ("", EMPTY, DEFAULT, "idempotency"),
    "empty_schema": ("", EMPTY, PUBLIC, "idempotency"),
    "default_privileges": (
        "",
        f"{EMPTY}; ALTER DEFAULT PRIVILEGES IN SCHEMA idempotency GRANT USAGE ON TYPES TO postgres",
        PUBLIC,
        "idempotency",
    ),
    "schema_in_use": ("", f"{EMPTY}; CREATE FUNCTION idempotency.f() RETURNS int RETURN 1", PUBLIC, "public"),
    "schema_of_another_role": ("", f"{EMPTY} AUTHORIZATION pg_database_owner", PUBLIC, "public"),
    "installed_twice": ("idempotency keys", NOTHING, PUBLIC, "idempotency keys"),
    "installed_elsewhere": ("keys", NOTHING, PUBLIC, "42710"),
    "installed_elsewhere_with_empty_schema": ("keys", EMPTY, DEFAULT, "42710"),
    "installed_in_public": ("public", EMPTY, PUBLIC, "public"),
    "extension": ("", f"{EMPTY}; CREATE EXTENSION idempotency SCHEMA idempotency", PUBLIC, "42710"),
    "unrelated_table": ("", "CREATE SCHEMA app CREATE TABLE idempotency_record ()", PUBLIC, "app public"),
    "public_by_setting": ("idempotency", NOTHING, named("public"), "idempotency public"),
    "default_name_beside_another": ("public", NOTHING, named("idempotency"), "42710"),
    "default_name_beside_the_extension": ("", "CREATE EXTENSION idempotency", named("idempotency"), "42710"),
    "default_name_of_an_existing_schema": ("keys", EMPTY, named("idempotency"), "idempotency keys"),
    "schema_per_tenant": ("idempotency", "CREATE SCHEMA acme", "SET search_path = acme, public", "acme idempotency"),
    "schema_of_the_user": ("idempotency", "CREATE SCHEMA tenant", DEFAULT, "42710"),
}


@pytest.mark.parametrize("case", CASES)
def test_schema_choice(tenant, case):
    installed, set_up, choice, expected = CASES[case]
    for schema in installed.split():
        assert tenant("-c", named(schema), "-f", FILE) == ""
    assert tenant("-c", set_up) == ""
    assert tenant("-c", choice, "-f", FILE, "-c", INSTALLED).split() == expected.split()


def test_schema_choice_of_an_update(tenant):
    accept, version = "SELECT idempotency.accept_message('s', 'm')", "SELECT idempotency.idempotency_sql_version()"
    assert tenant("-c", named("idempotency"), "-f", "tests/upgrade/0.7.0/hosted.sql", "-c", accept) == "t"
    assert tenant("-c", PUBLIC, "-f", FILE, "-c", INSTALLED, "-c", accept, "-c", f"{version} = '0.7.0'").split() == [
        "idempotency",
        "f",
        "f",
    ]
