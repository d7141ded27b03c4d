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
only_extension = pytest.mark.parametrize("edition", ["extension"], indirect=True)


@pytest.fixture
def add_roles(sh, tenant, edition):
    """A function that gives new roles the access `use`, but not all of its privileges, as after a restore."""

    def add(first, last):
        roles = [f"shop_{n}" for n in range(first, last + 1)]
        sh.run('sql -U postgres -c "$1"', ";".join(f"CREATE ROLE {role}" for role in roles))
        if edition == "extension":
            rows = ", ".join(f"('{role}', 'use', '{{{role}}}')" for role in roles)
            assert tenant("-c", f"INSERT INTO idempotency_grant VALUES {rows}") == ""
        else:
            assert tenant("-c", f"GRANT EXECUTE ON FUNCTION idempotency_access_use TO {', '.join(roles)}") == ""

    return add


@pytest.fixture
def superuser(tenant):
    return lambda statements: tenant("-U", "postgres", "-c", f"SET search_path = idempotency; {statements}")


def two_batches(first_total, second_total):
    """Returns the numbers of the first and last role of each batch."""
    return (1, first_total), (first_total + 1, second_total)


def test_restoring_many_roles(tenant, add_roles):
    problems = "SELECT problem, rows FROM verify_idempotency()"
    updates = []
    for first, last in two_batches(FEW_ROLES, MANY_ROLES):
        add_roles(first, last)
        assert tenant("-c", problems) == f"the role lacks privileges that the grant gives|{last - first + 1}"
        updates.append(int(tenant("-c", f"SELECT {UPDATED_FUNCTIONS} FROM idempotency_sync_grants()")))
        assert tenant("-c", problems) == ""
    assert updates[0] == updates[1] > 0


def test_verifying_many_roles(tenant, add_roles):
    """A call that decompressed a list for each of its entries would read more blocks than there are roles."""
    all_roles = 2 * ROLES_OF_A_LONG_LIST
    for first, last in two_batches(ROLES_OF_A_LONG_LIST, all_roles):
        add_roles(first, last)
        for call in "idempotency_sync_grants()", "verify_idempotency()":
            assert 0 < int(tenant("-c", f"SELECT FROM {call}; SELECT {LIST_BLOCKS}")) < all_roles, call


@only_extension
def test_setting_the_owner_of_many_roles(superuser, add_roles):
    updates = []
    for first, last in two_batches(FEW_ROLES, MORE_ROLES):
        add_roles(first, last)
        assert superuser("SELECT idempotency_sync_grants()") == ""
        updates.append(int(superuser(f"SELECT {UPDATED_FUNCTIONS} FROM idempotency_set_owner('tenant')")))
    assert updates[0] == updates[1]


def accept(role, scope):
    return f"SET ROLE shop_{role}; SELECT FROM accept_message('shop_{scope}', 'm');"


def check_each_grant_is_read_once(superuser, add_roles):
    # ANALYZE would invalidate the cache.
    superuser("ALTER TABLE idempotency_grant SET (autovacuum_enabled = off)")
    for first, last in two_batches(FEW_ROLES, MORE_ROLES):
        add_roles(first, last)
        superuser("SELECT idempotency_sync_grants()")
        calls = "".join(accept(n, n) for n in range(1, last + 1))
        assert superuser(f"{calls * 2} SELECT {GRANT_ROWS}") == str(last)


def check_cached_grant_serves_no_other_role(superuser):
    assert superuser(accept(role=1, scope=1) + accept(role=2, scope=1)) == "42501"


@only_extension
def test_switching_between_many_roles(superuser, add_roles):
    check_each_grant_is_read_once(superuser, add_roles)
    check_cached_grant_serves_no_other_role(superuser)


@only_extension
@pytest.mark.parametrize("change", ["DELETE FROM idempotency.idempotency_grant", "REVOKE shop_1 FROM shop_2"])
def test_revoking_one_of_many_roles(tenant, superuser, add_roles, change):
    add_roles(1, 3)
    superuser("SELECT idempotency_sync_grants(); GRANT shop_1 TO shop_2")
    inherited_call, unrelated_call = accept(role=2, scope=1), accept(role=3, scope=3)
    before = f"SET search_path = idempotency; {inherited_call} {unrelated_call} SELECT 'accepted'"
    other_session = f'\\! "$PSQL" -Xq -U postgres -c "{change}"'
    output = tenant("-U", "postgres", "-c", "BEGIN", "-c", before, "-c", other_session, "-c", inherited_call)
    assert output.split() == ["accepted", "42501"]
