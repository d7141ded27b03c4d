"""Sending a NOTICE can raise an error. That error leaves the session as any other does."""

import pytest
from docs.procedures import query

pytestmark = pytest.mark.life

SET_UP = """
    CREATE EXTENSION idempotency;
    CREATE ROLE jobs LOGIN;
    SELECT grant_idempotency('jobs', 'operate', '{*}');
    CREATE TABLE orders (item text);
    GRANT INSERT, SELECT ON orders TO jobs;
    CREATE FUNCTION check_order() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
    CREATE CONSTRAINT TRIGGER check_order AFTER INSERT ON orders DEFERRABLE INITIALLY DEFERRED
        FOR EACH ROW EXECUTE FUNCTION check_order();
    -- The statement becomes the notice's CONTEXT, and LATIN1 has no euro sign.
    CREATE FUNCTION tidy_up() RETURNS void LANGUAGE plpgsql
        AS 'BEGIN PERFORM purge_idempotency_batch(1000) AS "€"; END';
    SELECT tidy_up()"""
# While this transaction is open, a purge sends the notice that another purge is running.
OTHER_PURGE = "BEGIN; SELECT FROM idempotency_purge_state FOR UPDATE; PREPARE TRANSACTION 'other purge'"
SESSION = r"""
    \set ON_ERROR_STOP off
    \set VERBOSITY sqlstate
    SET client_encoding = LATIN1;
    SELECT tidy_up();
    INSERT INTO orders VALUES ('lamp') RETURNING item"""
UNTRANSLATABLE_CHARACTER = "22P05"


def test_deferred_trigger_works_after_an_untranslatable_notice(sh, database):
    query(sh, SET_UP)
    query(sh, OTHER_PURGE)
    purge, *insert = query(sh, SESSION, PGUSER="jobs").splitlines()
    assert purge.endswith(f"ERROR:  {UNTRANSLATABLE_CHARACTER}")
    assert insert == ["lamp"]
