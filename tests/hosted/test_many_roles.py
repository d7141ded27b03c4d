"""With a role per tenant, the cost of a call or of restoring privileges does not multiply with the number of roles."""

import pytest

pytestmark = [pytest.mark.hosted, pytest.mark.usefixtures("edition")]

UPDATED_FUNCTIONS = "pg_stat_get_xact_tuples_updated('pg_proc'::regclass)"
# A long access control list is stored in the TOAST table, so each decompression of the list reads blocks there.
LIST_BLOCKS = "pg_stat_get_xact_blocks_fetched((SELECT reltoastrelid FROM pg_class WHERE relname = 'pg_proc'))"
GRANT_ROWS = "pg_stat_get_xact_tuples_returned('idempotency_grant'::regclass)"
# A test compares a cost at two numbers of roles.
FEW_ROLES, MORE_ROLES, MANY_ROLES = 10, 40, 100
ROLES_OF_A_LONG_LIST = 700
NO_OUTPUT, INSUFFICIENT_PRIVILEGE = "", "42501"
only_extension = pytest.mark.parametrize("edition", ["extension"], indirect=True)


@pytest.fixture
def add_roles(sh, tenant, edition):
    """A function that gives new roles the access `use`, but not all of its privileges, as after a restore."""

    def add(first, last):
        roles = [f"shop_{n}" for n in range(first, last + 1)]
        sh.run('sql -U postgres -c "$1"', ";".join(f"CREATE ROLE {role}" for role in roles))
        if edition == "extension":
            rows = ", ".join(f"('{role}', 'use', '{{{role}}}')" for role in roles)
            assert tenant("-c", f"INSERT INTO idempotency_grant VALUES {rows}") == NO_OUTPUT
        else:
            assert tenant("-c", f"GRANT EXECUTE ON FUNCTION idempotency_access_use TO {', '.join(roles)}") == NO_OUTPUT

    return add


@pytest.fixture
def superuser(tenant):
    return lambda statements: tenant("-U", "postgres", "-c", f"SET search_path = idempotency; {statements}")


def two_batches(first_total, second_total):
    """Returns the numbers of the first and last role of each batch."""
    return (1, first_total), (first_total + 1, second_total)


def test_restoring_many_roles(tenant, add_roles):
    problems = "SELECT problem, rows FROM verify_idempotency()"

    def updates_to_restore(first, last):
        add_roles(first, last)
        new_roles = last - first + 1
        assert tenant("-c", problems) == f"the role lacks privileges that the grant gives|{new_roles}"
        updates = int(tenant("-c", f"SELECT {UPDATED_FUNCTIONS} FROM idempotency_sync_grants()"))
        assert tenant("-c", problems) == NO_OUTPUT
        return updates

    updates_for_few_roles = updates_to_restore(1, FEW_ROLES)
    updates_for_many_roles = updates_to_restore(FEW_ROLES + 1, MANY_ROLES)
    assert updates_for_few_roles > 0
    assert updates_for_many_roles == updates_for_few_roles


def test_verifying_many_roles(tenant, add_roles):
    """A call that decompressed a list for each of its entries would read more blocks than there are roles."""
    all_roles = 2 * ROLES_OF_A_LONG_LIST
    for first, last in two_batches(ROLES_OF_A_LONG_LIST, all_roles):
        add_roles(first, last)
        for call in "idempotency_sync_grants()", "verify_idempotency()":
            blocks_read = int(tenant("-c", f"SELECT FROM {call}; SELECT {LIST_BLOCKS}"))
            assert 0 < blocks_read < all_roles, call


@only_extension
def test_setting_the_owner_of_many_roles(superuser, add_roles):
    def updates_to_set_the_owner(first, last):
        add_roles(first, last)
        assert superuser("SELECT idempotency_sync_grants()") == NO_OUTPUT
        return int(superuser(f"SELECT {UPDATED_FUNCTIONS} FROM idempotency_set_owner('tenant')"))

    updates_for_few_roles = updates_to_set_the_owner(1, FEW_ROLES)
    updates_for_more_roles = updates_to_set_the_owner(FEW_ROLES + 1, MORE_ROLES)
    assert updates_for_more_roles == updates_for_few_roles


def accept(role, scope):
    return f"SET ROLE shop_{role}; SELECT FROM accept_message('shop_{scope}', 'm');"


@only_extension
def test_switching_between_many_roles_reads_each_grant_once(superuser, add_roles):
    # ANALYZE would invalidate the cache.
    superuser("ALTER TABLE idempotency_grant SET (autovacuum_enabled = off)")
    for first, last in two_batches(FEW_ROLES, MORE_ROLES):
        add_roles(first, last)
        superuser("SELECT idempotency_sync_grants()")
        roles = range(1, last + 1)
        call_of_each_role = "".join(accept(role=n, scope=n) for n in roles)
        grants_read = int(superuser(f"{call_of_each_role * 2} SELECT {GRANT_ROWS}"))
        assert grants_read == len(roles)


@only_extension
def test_cached_grant_serves_no_other_role(superuser, add_roles):
    add_roles(1, 2)
    superuser("SELECT idempotency_sync_grants()")
    granted_call, call_of_another_role = accept(role=1, scope=1), accept(role=2, scope=1)
    assert superuser(granted_call) == NO_OUTPUT
    assert superuser(granted_call + call_of_another_role) == INSUFFICIENT_PRIVILEGE


@only_extension
@pytest.mark.parametrize("change", ["DELETE FROM idempotency.idempotency_grant", "REVOKE shop_1 FROM shop_2"])
def test_revoking_one_of_many_roles(tenant, superuser, add_roles, change):
    add_roles(1, 3)
    superuser("SELECT idempotency_sync_grants(); GRANT shop_1 TO shop_2")
    inherited_call, unrelated_call = accept(role=2, scope=1), accept(role=3, scope=3)
    before = f"SET search_path = idempotency; {inherited_call} {unrelated_call} SELECT 'accepted'"
    other_session = f'\\! "$PSQL" -Xq -U postgres -c "{change}"'
    output = tenant("-U", "postgres", "-c", "BEGIN", "-c", before, "-c", other_session, "-c", inherited_call)
    before_the_change, after_the_change = output.split()
    assert before_the_change == "accepted"
    assert after_the_change == INSUFFICIENT_PRIVILEGE
