"""An update whose snapshot precedes a revocation gives the revoked role none of the new functions."""

import pytest

pytestmark = pytest.mark.hosted

SET_UP = """sql -c 'CREATE SCHEMA idempotency; CREATE ROLE kept; CREATE ROLE revoked' -f "tests/upgrade/$1/hosted.sql" \
                -c "SELECT grant_idempotency('kept', 'use', '{*}'), grant_idempotency('revoked', 'use', '{*}')" """
UPDATE = r"""sql <<'SQL'
BEGIN ISOLATION LEVEL REPEATABLE READ;
SELECT 'snapshot taken';
\! "$PSQL" -X -c "$REVOCATION"
\i sql/hosted/idempotency.sql
COMMIT;
SQL"""
GRANTEES = """SELECT DISTINCT a.grantee::regrole FROM idempotency_sql_acls() AS o, aclexplode(o.acl) AS a
               WHERE a.grantee <> o.owner"""


@pytest.mark.parametrize("release", ["0.2.0", "0.3.0", "0.5.0"])
def test_revocation_during_update(sh, database, release):
    def run(code, *arguments):
        return sh.run(f"export PGOPTIONS='-c search_path=idempotency'; {code}", *arguments)

    sh.env["REVOCATION"] = "SELECT revoke_idempotency('revoked')"
    if release == "0.2.0":  # It has no revoke_idempotency().
        sh.env["REVOCATION"] = "REVOKE ALL ON ALL FUNCTIONS IN SCHEMA idempotency FROM revoked"
    run(SET_UP, release)
    run(UPDATE)
    assert run('sql -c "$1"', GRANTEES) == "kept"
    assert run("sql -c 'SELECT * FROM verify_idempotency()'") == ""
