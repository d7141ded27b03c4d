"""An update whose snapshot precedes a revocation gives the revoked role none of the new functions."""

import pytest

pytestmark = pytest.mark.hosted

CREATE_SCHEMA_AND_ROLES = "CREATE SCHEMA idempotency; CREATE ROLE kept; CREATE ROLE revoked"
GRANT = "SELECT grant_idempotency('kept', 'use', '{*}'), grant_idempotency('revoked', 'use', '{*}')"
# Another session revokes the access after this transaction has taken its snapshot.
UPDATE = r"""BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT 'snapshot taken';
\! "$PSQL" -X -c "$REVOCATION"
\i sql/hosted/idempotency.sql
COMMIT;"""
GRANTEES = """SELECT DISTINCT a.grantee::regrole FROM idempotency_sql_acls() AS o, aclexplode(o.acl) AS a
               WHERE a.grantee <> o.owner"""


@pytest.mark.parametrize("release", ["0.2.0", "0.3.0", "0.5.0"])
def test_revocation_during_update(sh, database, release):
    def psql(*arguments, script=""):
        return sh.run("""PGOPTIONS='-c search_path=idempotency' sql "${@:2}" <<<"$1" """, script, *arguments)

    sh.env["REVOCATION"] = "SELECT revoke_idempotency('revoked')"
    if release == "0.2.0":  # It has no revoke_idempotency().
        sh.env["REVOCATION"] = "REVOKE ALL ON ALL FUNCTIONS IN SCHEMA idempotency FROM revoked"
    psql("-c", CREATE_SCHEMA_AND_ROLES, "-f", f"tests/upgrade/{release}/hosted.sql", "-c", GRANT)
    psql(script=UPDATE)
    assert psql("-c", GRANTEES) == "kept"
    assert psql("-c", "SELECT * FROM verify_idempotency()") == ""
