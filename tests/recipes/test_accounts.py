"""docs/accounts.md. See also test_credits.py and test_transactions.py."""

import psycopg
import pytest
from faults import overlap, value
from manual import Recipe, run


def test_debit_ignores_the_applications_table_account(database):
    """As docs/install.md says."""
    database.execute("""INSERT INTO idempotency.account VALUES (1, 1000);
        CREATE TABLE public.account AS TABLE idempotency.account;
        SET search_path = public, idempotency; SELECT debit_once(1, 'k', 100)""")
    assert value(database, "SELECT balance FROM account") == 1000
    assert value(database, "SELECT balance FROM idempotency.account") == 900


def test_retry_while_the_account_is_deleted(database):
    recipe = Recipe("accounts.md", "Delete an account")
    debit = "SELECT idempotency.debit_once(7, 'checkout-1', 1000)"
    database.execute(f"INSERT INTO idempotency.account VALUES (7, 5000); {debit}")
    delete = recipe.between("FOR UPDATE", "DELETE FROM idempotency.account")
    late = overlap(database, lambda one: run(one, delete), lambda other: other.execute(debit.replace("-1", "-2")))
    assert isinstance(late.exception(), psycopg.errors.ForeignKeyViolation)
    with pytest.raises(psycopg.errors.ForeignKeyViolation):
        database.execute(debit)
