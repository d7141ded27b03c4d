"""pg_cron purges either edition, with only the roles, grants and statements of docs/production.md."""

import re
from collections.abc import Callable

import pytest
from docs.pages import chapter_of
from harness.shell import ROOT, Shell

# Only Debian's PostgreSQL 15 has pg_cron.
pytestmark = [pytest.mark.life, pytest.mark.oldest_version]

EDITIONS = {
    "extension": "CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA idempotency;",
    "sql_edition": "SET idempotency_sql.install_schema = idempotency;\n\\i sql/hosted/idempotency.sql",
}
# More than one batch, so that the purge has to commit.
EXPIRED = """INSERT INTO idempotency.accepted_message (subscriber, message_id, accepted_at)
             SELECT 's', n, now() - interval '91 days' FROM generate_series(1, 2500) AS n"""
REMAINING = "SELECT count(*) FROM idempotency.accepted_message"
# Restarts the server with a home directory for its .pgpass, and waits for the job, which runs at each start.
RUN_JOB = """. tests/harness/assertions.sh
    sql -c 'TRUNCATE cron.job_run_details'
    as_server_user env -i HOME="$CLUSTER" "$CLUSTER_BIN/pg_ctl" restart -D "$CLUSTER/data" -l "$CLUSTER/server.log"
    wait_for 1 sql -c "SELECT count(*) FROM cron.job_run_details WHERE status IN ('succeeded', 'failed')" """


def block(chapter: str, containing: str = "") -> str:
    texts = ("\n".join(each.lines) for each in chapter_of(ROOT, f"production/{chapter}")[1])
    return next(text for text in texts if containing in text)


@pytest.mark.parametrize("edition", EDITIONS)
def test_pg_cron(sh: Shell, start_server: Callable[..., None], edition: str) -> None:
    def administrator(script: str) -> str:
        return sh.run('sql <<<"$1"', script)

    def owner(script: str) -> str:
        return sh.run('sql -U shop_owner -d shop <<<"$1"', script)

    def run_job() -> str:
        sh.run(RUN_JOB)
        return administrator("SELECT username, status, return_message FROM cron.job_run_details")

    sh.run('[ -e "$("$PG_CONFIG" --pkglibdir)/pg_cron.so" ] || skip "this server has no pg_cron"')
    start_server("shared_preload_libraries = pg_cron")
    # The test's server listens only on a socket, where the job's role needs a password.
    administrator(f"ALTER SYSTEM SET cron.host = '{sh.env['PGHOST']}'")
    sh.run("""printf 'local all %s\\n' 'jobs scram-sha-256' 'all trust' >"$CLUSTER/data/pg_hba.conf"
              cluster_ctl restart --log "$CLUSTER/server.log" """)
    roles, grants = re.split("-- As the owner.*", block("grant-access"))
    administrator(f"""{roles} ALTER ROLE jobs PASSWORD 'secret'; CREATE EXTENSION pg_cron;
                      CREATE ROLE shop_owner LOGIN CREATEDB; CREATE DATABASE shop OWNER shop_owner""")
    owner("\n".join([EDITIONS[edition], grants, block("set-a-retention"), EXPIRED]))

    administrator(block("special-cases", "cron.schedule"))
    assert administrator("SELECT database, username, schedule FROM cron.job") == "shop|jobs|*/10 * * * *"
    administrator("SELECT cron.alter_job(jobid, schedule => '@reboot') FROM cron.job")
    assert (run_job(), owner(REMAINING)) == ("jobs|failed|connection failed", "2500")

    sh.run("""as_server_user sh -c 'umask 077; echo "*:*:shop:jobs:secret" >"$0"' "$CLUSTER/.pgpass" """)
    assert (run_job(), owner(REMAINING)) == ("jobs|succeeded|CALL", "0")

    owner(EXPIRED)
    sh.run("""rm "$CLUSTER/.pgpass"; sql -c 'ALTER SYSTEM SET cron.use_background_workers = on'""")
    assert (run_job(), owner(REMAINING)) == ("jobs|succeeded|CALL", "0")

    # The owner can still dump the database, and restore it under another name.
    sh.run("""PATH=$CLIENT_BIN:$PATH PGUSER=shop_owner
              createdb -T template0 restored; pg_dump -Fc shop | pg_restore -1 -d restored""")
