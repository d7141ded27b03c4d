"""pg_cron purges either edition, with only the roles, grants and statements of docs/production.md."""

import os
import re
from collections.abc import Callable
from pathlib import Path

import pytest
from docs.pages import chapter_of
from docs.procedures import follow, query
from harness.shell import ROOT, Shell

# Only Debian's PostgreSQL 15 has pg_cron.
pytestmark = [pytest.mark.life, pytest.mark.oldest_version]

EDITIONS = {
    "extension": "CREATE SCHEMA idempotency; CREATE EXTENSION idempotency SCHEMA idempotency;",
    "sql_edition": "SET idempotency_sql.install_schema = idempotency;\n\\i sql/hosted/idempotency.sql",
}
DOCUMENTED_RETENTION_DAYS = 90
# More than one batch, so that the purge has to commit.
MESSAGES = 2500
EXPIRED = f"""INSERT INTO idempotency.accepted_message (subscriber, message_id, accepted_at)
              SELECT 's', n, now() - interval '{DOCUMENTED_RETENTION_DAYS + 1} days'
                FROM generate_series(1, {MESSAGES}) AS n"""
REMAINING = "SELECT count(*) FROM idempotency.accepted_message"


def block(chapter: str, containing: str = "") -> str:
    texts = ("\n".join(each.lines) for each in chapter_of(ROOT, f"production/{chapter}")[1])
    return next(text for text in texts if containing in text)


def as_owner(sh: Shell, script: str) -> str:
    return query(sh, script, PGUSER="shop_owner", PGDATABASE="shop")


def run_job(sh: Shell) -> str:
    sh.run(". tests/life/lib/run_cron_job.sh")
    return query(sh, "SELECT username, status, return_message FROM cron.job_run_details")


def set_up_shop(sh: Shell, edition: str) -> None:
    # The test's server listens only on a socket, where the job's role needs a password.
    query(sh, f"ALTER SYSTEM SET cron.host = '{sh.env['PGHOST']}'")
    hba = Path(sh.env["HARNESS_CLUSTER"], "data/pg_hba.conf")
    hba.write_text("local all jobs scram-sha-256\nlocal all all trust\n")
    sh.run('cluster_ctl restart --log "$CLUSTER/server.log"')
    roles, grants = re.split("-- As the owner.*", block("grant-access"))
    query(sh, f"""{roles} ALTER ROLE jobs PASSWORD 'secret'; CREATE EXTENSION pg_cron;
                  CREATE ROLE shop_owner LOGIN CREATEDB; CREATE DATABASE shop OWNER shop_owner""")
    as_owner(sh, "\n".join([EDITIONS[edition], grants, block("set-a-retention"), EXPIRED]))


def schedule_job(sh: Shell) -> None:
    query(sh, block("special-cases", "cron.schedule"))
    assert query(sh, "SELECT database, username, schedule FROM cron.job") == "shop|jobs|*/10 * * * *"
    query(sh, "SELECT cron.alter_job(jobid, schedule => '@reboot') FROM cron.job")


def check_job_fails_without_a_password(sh: Shell) -> None:
    assert (run_job(sh), as_owner(sh, REMAINING)) == ("jobs|failed|connection failed", str(MESSAGES))


def check_job_purges_with_a_password_file(sh: Shell) -> None:
    home = Path(sh.env["HARNESS_CLUSTER"])
    passwords = home / ".pgpass"
    passwords.write_text("*:*:shop:jobs:secret\n")
    # libpq requires a file that only the server's user can read.
    passwords.chmod(0o600)
    os.chown(passwords, home.stat().st_uid, home.stat().st_gid)
    assert (run_job(sh), as_owner(sh, REMAINING)) == ("jobs|succeeded|CALL", "0")
    passwords.unlink()


def check_background_worker_purges_without_a_password(sh: Shell) -> None:
    as_owner(sh, EXPIRED)
    query(sh, "ALTER SYSTEM SET cron.use_background_workers = on")
    assert (run_job(sh), as_owner(sh, REMAINING)) == ("jobs|succeeded|CALL", "0")


def check_owner_can_restore_under_another_name(sh: Shell) -> None:
    follow(sh, "createdb -T template0 restored", PGUSER="shop_owner")
    follow(sh, "pg_dump -Fc shop | pg_restore -1 -d restored", PGUSER="shop_owner")


@pytest.mark.parametrize("edition", EDITIONS)
def test_pg_cron(sh: Shell, start_server: Callable[..., None], edition: str) -> None:
    sh.run('[ -e "$("$PG_CONFIG" --pkglibdir)/pg_cron.so" ] || skip "this server has no pg_cron"')
    start_server("shared_preload_libraries = pg_cron")
    set_up_shop(sh, edition)
    schedule_job(sh)
    check_job_fails_without_a_password(sh)
    check_job_purges_with_a_password_file(sh)
    check_background_worker_purges_without_a_password(sh)
    check_owner_can_restore_under_another_name(sh)
