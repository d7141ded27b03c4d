"""Tools that manage roles remove the installing role and revoke privileges. The application keeps or regains access."""

import re

import pytest
from docs.procedures import follow, prose, query, steps
from harness.editions import EDITIONS, install_edition

pytestmark = [pytest.mark.life, pytest.mark.oldest_version]

ROLES = """
    CREATE ROLE "Team" LOGIN;
    CREATE ROLE dba LOGIN IN ROLE "Team";
    CREATE ROLE admin LOGIN SUPERUSER;
    CREATE ROLE app LOGIN;
    ALTER DATABASE :"DBNAME" OWNER TO "Team";"""
CONTENTS = """
    INSERT INTO account VALUES (1, 100);
    SELECT debit_once(1, 'old', 10);
    SELECT grant_idempotency('app', 'use', '{*}')"""
REASSIGN = 'REASSIGN OWNED BY dba TO "{owner}"'
REMOVE = f"{REASSIGN}; DROP OWNED BY dba; DROP ROLE dba"
REVOKE_UNKNOWN_PRIVILEGES = "REVOKE ALL ON ALL ROUTINES IN SCHEMA idempotency FROM app"
DEBITS = "SELECT idempotency.debit_once(1, key, 10) ->> 'balance' FROM unnest('{old,new,new}'::text[]) AS key"
PROBLEMS = "SELECT problem FROM idempotency.verify_idempotency()"
ADVICE = "SELECT next_statement FROM idempotency.verify_idempotency()"


@pytest.fixture
def install(sh, database):
    """A function that installs an edition, by default as the role dba, and gives the role app access."""
    query(sh, ROLES)
    return lambda edition, role="dba": install_edition(sh, edition, CONTENTS, PGUSER=role)


def check_application_debits_once(sh, **env):
    replay, first, retry = query(sh, DEBITS, PGUSER="app", **env).split()
    assert replay == "90"
    assert first == retry == "80"


def check_owner_controls_access(sh, owner):
    query(sh, "SELECT idempotency.revoke_idempotency('app')", PGUSER=owner)
    is_allowed = "SELECT has_function_privilege('app', 'idempotency.debit_once(int8, text, int8)', 'EXECUTE')"
    assert query(sh, is_allowed) == "f"


def check_dump_restores(sh, owner):
    code = """createdb -T template0 -O "$OWNER" restored
              pg_dump -Fc | pg_restore --role="$OWNER" -d restored -1"""
    assert follow(sh, code, OWNER=owner) == ""
    check_application_debits_once(sh, PGDATABASE="restored")


@pytest.mark.parametrize(
    ("change", "owner"),
    [(REASSIGN, "Team"), (REMOVE, "Team"), (REMOVE, "admin"), (REMOVE, "postgres")],
    ids=["reassigned", "dropped", "dropped_for_a_superuser", "dropped_for_the_bootstrap_superuser"],
)
def test_advice_repairs_a_new_owner(sh, install, change, owner):
    install("extension")
    query(sh, change.format(owner=owner))
    [problem] = query(sh, PROBLEMS).splitlines()
    assert "REASSIGN OWNED" in problem
    advice = query(sh, ADVICE)
    assert advice.startswith("SELECT idempotency.idempotency_set_owner(")

    assert query(sh, advice) == ""
    assert query(sh, PROBLEMS, PGUSER=owner) == ""
    check_dump_restores(sh, owner)
    check_application_debits_once(sh)
    check_owner_controls_access(sh, owner)


def test_new_owner_is_reported_after_an_update(sh, install):
    """An update gives the current owner the grant option, but only on the functions that it adds."""
    install("extension")
    query(sh, REASSIGN.format(owner="Team"))
    query(sh, 'GRANT EXECUTE ON FUNCTION idempotency.find_position TO "Team" WITH GRANT OPTION')
    assert "REASSIGN OWNED" in query(sh, PROBLEMS)


def test_change_of_owner_in_a_third_roles_schema(sh, install):
    [privilege] = re.findall(r"first grant the new owner `(\w+)` on it, `WITH GRANT", prose("reference-permissions"))
    query(sh, "CREATE SCHEMA idempotency; GRANT USAGE, CREATE ON SCHEMA idempotency TO dba WITH GRANT OPTION")
    install("extension")
    query(sh, 'REVOKE "Team" FROM dba')
    query(sh, f'GRANT {privilege} ON SCHEMA idempotency TO "Team" WITH GRANT OPTION')
    query(sh, REMOVE.format(owner="Team"))
    query(sh, query(sh, ADVICE))
    check_application_debits_once(sh)


def statements_for_a_new_owner(new_owner):
    [block] = steps("reference-permissions", "Change the owner")
    block = block.replace("old_owner", "dba").replace("new_owner", f'"{new_owner}"')
    return block.splitlines()


@pytest.mark.parametrize("operator", ["postgres", "member"])
def test_change_of_the_sql_editions_owner(sh, install, operator):
    assert "With the SQL edition, run only the first" in prose("reference-permissions")
    install("sql_edition")
    query(sh, "CREATE ROLE heir LOGIN; CREATE ROLE member LOGIN IN ROLE dba, heir")
    query(sh, statements_for_a_new_owner("heir")[0], PGUSER=operator)
    assert query(sh, PROBLEMS, PGUSER="heir") == ""
    check_application_debits_once(sh)
    check_owner_controls_access(sh, "heir")


def lock_out_by_dropping_the_old_owner(sh, install, edition):
    """Follows the manual's steps in a third role's schema, and then drops the privileges that dba has granted."""
    query(sh, "CREATE SCHEMA idempotency; GRANT USAGE, CREATE ON SCHEMA idempotency TO dba WITH GRANT OPTION")
    install(edition)
    query(sh, 'REVOKE "Team" FROM dba')
    query(sh, 'GRANT USAGE ON SCHEMA idempotency TO "Team" WITH GRANT OPTION')
    reassign, set_owner = statements_for_a_new_owner("Team")
    query(sh, reassign + (set_owner if edition == "extension" else ""))
    query(sh, "DROP OWNED BY dba")
    assert "permission denied for schema" in sh.run('sql -U app -c "$1" || true', DEBITS)
    assert query(sh, PROBLEMS) == ""


def test_sync_restores_access_after_drop_owned(sh, install):
    [call] = re.findall(r"afterward, run `(.*?)` as the new owner", prose("reference-permissions"))
    lock_out_by_dropping_the_old_owner(sh, install, "extension")
    query(sh, f"SELECT idempotency.{call}", PGUSER="Team")
    check_application_debits_once(sh)


def test_grant_restores_access_to_the_sql_edition_after_drop_owned(sh, install):
    [function] = re.findall(r"With the SQL edition, repeat your `(\w+)` calls", prose("reference-permissions"))
    lock_out_by_dropping_the_old_owner(sh, install, "sql_edition")
    query(sh, f"SELECT idempotency.{function}('app', 'use', '{{*}}')", PGUSER="Team")
    check_application_debits_once(sh)


def test_no_problem_is_reported_while_nobody_is_locked_out(sh, install):
    install("extension")
    query(sh, REASSIGN.format(owner="admin"))
    assert query(sh, PROBLEMS) == ""
    check_application_debits_once(sh)


def test_sql_edition_needs_no_repair_for_a_new_owner(sh, install):
    install("sql_edition")
    query(sh, REMOVE.format(owner="Team"))
    assert query(sh, PROBLEMS, PGUSER="Team") == ""
    check_application_debits_once(sh)
    check_owner_controls_access(sh, "Team")


@pytest.mark.parametrize("edition", EDITIONS)
def test_group_keeps_access_that_a_tool_revokes_from_its_member(sh, install, edition):
    install(edition, "postgres")
    query(sh, REVOKE_UNKNOWN_PRIVILEGES)
    assert "permission denied" in sh.run('sql -U app -c "$1" || true', DEBITS)

    query(sh, "CREATE ROLE unmanaged ROLE app; SELECT idempotency.grant_idempotency('unmanaged', 'use', '{*}')")
    query(sh, REVOKE_UNKNOWN_PRIVILEGES)
    check_application_debits_once(sh)
