"""Reads and loads the files of examples/prepaid-credits."""

import os
import re
import subprocess
from contextlib import suppress

from faults import connect
from manual import ROOT, Recipe
from psycopg import errors

EXAMPLE = ROOT / "examples/prepaid-credits"
README = EXAMPLE / "README.md"
REFERENCE = EXAMPLE / "reference.md"
OWNER = "shop_owner"

# The function as the manual of 0.13.0 defined it. It derived its IDs with md5().
BOOK_0_13 = """
CREATE OR REPLACE FUNCTION book(kind text, reference text, account bigint, amount bigint)
RETURNS boolean LANGUAGE plpgsql AS $$
DECLARE
    id uuid := md5((kind, reference, account, amount)::text);
    is_new boolean;
BEGIN
    PERFORM FROM ledger AS l
     WHERE (l.kind, l.reference, l.account_id, l.amount) = (book.kind, book.reference, account, book.amount);
    IF FOUND THEN
        RETURN false;
    ELSIF amount < 0 THEN
        SELECT NOT replayed INTO is_new FROM idempotency.debit_request(account, id::text, -amount);
    ELSE
        is_new := idempotency.consume_once('ledger', id, account, amount) IS NOT NULL;
    END IF;
    INSERT INTO ledger SELECT kind, reference, account, amount WHERE is_new;
    RETURN is_new;
END $$"""


class Accounts(Recipe):
    """Sections of accounts.md, whose accounts 11 and 12 become 1 and 2, as in the other recipes."""

    def __init__(self, *headings):
        super().__init__("accounts.md", *headings)

    @property
    def text(self):
        return re.sub(r"\b1([12])\b", r"\1", super().text)


class Ledger(Accounts):
    """The objects of ledger.sql, without its retentions and grants, followed by these sections of accounts.md."""

    @property
    def text(self):
        objects = (EXAMPLE / "ledger.sql").read_text().partition("SELECT idempotency.configure_operation")[0]
        return objects.rpartition("$$;")[0] + "$$;\n" + super().text


def create_roles(database, *roles):
    """Roles belong to the server, so an earlier test may have created them."""
    for role in roles:
        with suppress(errors.DuplicateObject):
            database.execute(f"CREATE ROLE {role} LOGIN")


def as_role(connection, role="webapp"):
    connection.execute(f"SET SESSION AUTHORIZATION {role}")
    return connection


def login(role="webapp"):
    return as_role(connect(), role)


def follow(commands, role=OWNER, folder=ROOT, **variables):
    """Runs shell commands with the server's client programs, and returns their output. An error has their messages."""
    path = os.pathsep.join(filter(None, [os.environ.get("CLIENT_BIN"), os.environ["PATH"]]))
    env = {**os.environ, "PATH": path, "PGUSER": role, **variables}
    result = subprocess.run(["bash", "-ec", commands], cwd=folder, env=env, capture_output=True, text=True)
    if result.returncode:
        raise RuntimeError(result.stderr)
    return result.stdout
