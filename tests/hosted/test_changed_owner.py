"""After ALTER TABLE has given the tables to another role, the statements of verify_idempotency() make calls work."""

import pytest

pytestmark = pytest.mark.hosted

SET_UP = """
    INSERT INTO account VALUES (1, 100);
    SELECT FROM grant_idempotency('app', 'use', '{*}');
    SELECT FROM debit_once(1, 'before', 10)"""
CHANGE_OWNER = """
    DO $$ DECLARE name text; BEGIN
        FOR name IN SELECT tablename FROM pg_tables WHERE schemaname = 'idempotency' LOOP
            EXECUTE format('ALTER TABLE idempotency.%I OWNER TO "New owner"', name);
        END LOOP;
    END $$"""
DEBITS = "SELECT idempotency.debit_once(1, key, 10) ->> 'balance' FROM unnest('{before,after,after}'::text[]) AS key"


def check_old_and_new_keys_debit_once(tenant):
    assert tenant("-U", "app", "-c", DEBITS).split() == ["90", "80", "80"]


def check_new_owner_can_update(tenant):
    assert tenant("-c", 'SET ROLE "New owner"', "-f", "sql/hosted/idempotency.sql") == ""


@pytest.mark.oldest_version
@pytest.mark.parametrize("edition", ["sql_edition"], indirect=True)
@pytest.mark.parametrize(
    ("operator", "preparation"),
    [
        ("postgres", 'ALTER SCHEMA idempotency OWNER TO "New owner"'),
        # A managed service has no superuser. There, ALTER TABLE requires that the new owner has CREATE, but not USAGE.
        ("tenant", 'GRANT CREATE ON SCHEMA idempotency TO "New owner"'),
    ],
    ids=["with_schema", "without_schema"],
)
def test_debits_after_changed_owner(tenant, edition, operator, preparation):
    def operate(statement):
        return tenant("-U", operator, "-c", "SET search_path = ''", "-c", statement)

    assert tenant("-U", "postgres", "-c", 'CREATE ROLE app LOGIN; CREATE ROLE "New owner" ROLE tenant') == ""
    assert tenant("-c", SET_UP) == ""
    assert operate(preparation) == operate(CHANGE_OWNER) == ""

    statements = operate("SELECT next_statement FROM idempotency.verify_idempotency()")
    assert operate(statements) == ""
    assert operate("SELECT problem FROM idempotency.verify_idempotency()") == ""
    check_old_and_new_keys_debit_once(tenant)
    check_new_owner_can_update(tenant)
