"""release_holds, the job that returns the credits of expired holds."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pytest
from faults import paused, trigger, until, value, waiting
from holding import balance, expire, hold, isolate, settle, sweep, top_up
from manual import Recipe, blocks, run
from prepaid import EXAMPLE, OWNER, README, follow, login

EXPIRED, OLD = 100, 5000
ROWS_READ = "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'hold'"


@contextmanager
def paused_job(admin):
    """The job reads the expired holds, and then waits during the block, before it releases that of account 1."""
    when = "NEW.account_id = 1 AND set_config('lock_timeout', '0', true) IS NOT NULL"
    with ThreadPoolExecutor() as threads, paused(admin, "hold", when=when) as resume:
        job = threads.submit(sweep)
        until(lambda: waiting(admin))
        yield
        resume()
        assert job.result() == []


def test_only_expired_holds_are_released(admin, app):
    hold(app, 100)
    expire(admin)
    hold(app, 30)
    for _ in range(2):
        follow(*blocks(README, "Schedule", "sh"), folder=EXAMPLE)
        assert balance(app) == 970


def test_hold_lasts_an_hour(admin, app):
    hold(app)
    for age, expected in ("50 minutes", 780), ("11 minutes", 1000):
        admin.execute("UPDATE hold SET expires_at = expires_at - %s::interval", [age])
        sweep()
        assert balance(app) == expected


def test_failing_account_does_not_stop_the_job(admin, app):
    hold(app, buyer=1)
    hold(app, buyer=2)
    expire(admin)
    with trigger(admin, "ledger", "IF NEW.account_id = 1 THEN RAISE 'frozen'; END IF"):
        [warning] = sweep()
    assert "frozen" in warning
    assert balance(app, 1) == 780
    assert balance(app, 2) == 1000
    assert sweep() == []
    assert balance(app, 1) == 1000


def test_job_waits_only_once_for_a_busy_account(admin, app, monkeypatch):
    for buyer in 1, 1, 1, 2:
        hold(app, buyer=buyer)
    expire(admin)
    monkeypatch.setenv("PGOPTIONS", "-c statement_timeout=2min")  # Fails a job that would wait indefinitely.
    with app.transaction():
        top_up(app, 1)
        assert sweep() == ["skipping the holds of busy account 1"]
        assert balance(app, 2) == 1000
    assert sweep() == []
    assert balance(app, 1) == 1001


def test_each_release_commits_separately(admin, app):
    hold(app, buyer=2)
    hold(app, buyer=1)
    expire(admin)
    with paused_job(admin):
        assert balance(app, 2) == 1000


def test_job_skips_a_hold_that_was_settled_meanwhile(admin, app):
    hold(app, buyer=1)
    hold_id = hold(app, buyer=2)
    expire(admin)
    with paused_job(admin):
        settle(app, hold_id, 5000, buyer=2)
    assert balance(app, 2) == 780


def test_concurrent_booking_does_not_fail_a_serializable_job(admin, app, monkeypatch):
    hold(app, buyer=2)
    hold(app, buyer=1)
    expire(admin)
    isolate(monkeypatch, "serializable")
    with paused_job(admin):
        top_up(app, 1)
    assert balance(app) == 1001


@pytest.mark.parametrize("edition", ["sql_edition"])
def test_work_follows_the_expired_holds(admin):
    """The statistics are collected while no hold is open, so the index on expires_at seems empty."""
    admin.execute(f"""
        ALTER TABLE hold SET (autovacuum_enabled = off);
        INSERT INTO hold SELECT 'old-' || n, 1, 1, NULL, 1 FROM generate_series(1, {OLD}) AS n;
        ANALYZE hold""")
    with login() as job:

        def rows_read():
            job.execute("SELECT pg_stat_force_next_flush()")
            return value(job, ROWS_READ)

        job.execute(f"SELECT hold(1, 1) FROM generate_series(1, {EXPIRED})")
        expire(job)
        before = rows_read()
        job.execute("CALL release_holds()")
        assert EXPIRED <= rows_read() - before <= 3 * EXPIRED
    assert balance(admin) == 1000


def test_deleted_account_leaves_no_hold(admin, app):
    app.execute("INSERT INTO idempotency.account VALUES (7, 0)")
    top_up(app, 500, account=7)
    hold(app, buyer=7)
    expire(admin)
    with login(OWNER) as owner:
        run(owner, Recipe("accounts.md", "Delete an account").statements)
        [warning] = sweep()
        assert "could not release" in warning
        owner.execute(*blocks("accounts.md", "Delete an account", "pgsql"))
    assert sweep() == []
