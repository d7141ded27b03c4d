"""docs/reference-views.md: who can read each stored item, what erasure leaves, and tables that refer to records."""

import re
import uuid

import psycopg
import pytest
from faults import count, value
from manual import run, section

KEY = "'7', 'call:v1', 'key-1'"
CALLS = [
    "INSERT INTO idempotency.account VALUES (7, 900000000)",
    "SELECT idempotency.debit_once(7, 'key-2', 123456789)",
    """SELECT idempotency.accept_message('7', 'key-3', '"secret message"')""",
    "SELECT idempotency.accept_position('7', 'stream-1', 5)",
    f"""SELECT token FROM idempotency.begin_attempt({KEY}, '"secret request"') \\gset""",
    f"""SELECT idempotency.checkpoint_attempt({KEY}, :'token', 'step', '"secret checkpoint"')""",
    f"SELECT idempotency.mark_attempt_unknown({KEY}, :'token', 'secret note')",
    f"""SELECT idempotency.complete_attempt({KEY}, :'token', '"secret response"')""",
]
BODIES = {"secret message", "secret request", "secret response", "123456789"}
KEYS = {"key-1", "key-2", "key-3"}
# For each table of records: its operation, the column at which the retention starts, and a call that adds a record.
RECORDS = {
    "request_result": ("debit:v1", "created_at", "debit_once(7, 'k', 1)"),
    "processed_message": ("consume:v1", "processed_at", "consume_once('7', gen_random_uuid(), 7, 1)"),
    "accepted_message": ("accept:v1", "accepted_at", "accept_message('7', 'k')"),
    "idempotency_record": ("call:v1", "completed_at", f"run_sql_once({KEY}, '1', 'SELECT 1')"),
}


@pytest.fixture
def readable(database):
    """Stores each item. Returns a function that tells which of them some relations contain."""
    database.execute("SELECT idempotency.create_provider_secret()")
    variables = run(database, CALLS)
    variables["provider_key"] = value(database, f"SELECT provider_key FROM idempotency.find_attempt({KEY})")
    items = {text: text for text in [*BODIES, *KEYS, "secret checkpoint", "secret note", "stream-1"]} | variables

    def readable(*relations):
        text = "".join(str(value(database, f"SELECT array_agg(r::text) FROM idempotency.{r} AS r")) for r in relations)
        return {name for name, item in items.items() if str(item) in text}

    return readable


def test_erasure(database, readable):
    query = "SELECT array_agg(tablename::text) FROM pg_tables WHERE schemaname = 'idempotency'"
    tables = value(database, query)
    assert readable(*tables) == BODIES | KEYS | {"secret note", "stream-1", "token", "provider_key"}
    database.execute("SELECT idempotency.forget_scope('7')")
    assert readable(*tables) == KEYS | {"stream-1"}


@pytest.mark.parametrize(
    ("access", "relation", "items"),
    [
        ("use", f"find_attempt({KEY})", {"key-1", "secret response", "provider_key", "token"}),
        ("read", "idempotency_keys", KEYS),
        ("support", "idempotency_keys", KEYS | BODIES | {"provider_key"}),
        ("operate", "idempotency_keys", KEYS | BODIES | {"provider_key", "token"}),
    ],
)
def test_access(database, readable, access, relation, items):
    role = f"reader_{uuid.uuid4().hex}"
    database.execute(f"""CREATE ROLE {role}; GRANT USAGE ON SCHEMA idempotency TO {role};
                         SELECT idempotency.grant_idempotency('{role}', '{access}', '{{*}}'); SET ROLE {role}""")
    assert readable(relation) == items
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        readable("idempotency_provider_secret")


@pytest.mark.parametrize("name", RECORDS)
def test_purge_with_the_advised_foreign_keys(database, name):
    table, (operation, time, call) = f"idempotency.{name}", RECORDS[name]
    actions = re.findall(r"`(ON DELETE [A-Z ]+)`", section("reference-views.md", "Tables")) or [""]
    query = "SELECT pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = %s::regclass AND contype = 'p'"
    foreign_key = value(database, query, table).replace("PRIMARY", "FOREIGN")
    database.execute(f"""INSERT INTO idempotency.account VALUES (7, 1000); SELECT idempotency.{call};
        SELECT idempotency.configure_operation('{operation}', '{{"retention": "2 days"}}')""")
    database.execute(f"UPDATE {table} SET {time} = now() - interval '9 days'")
    for index, action in enumerate(actions):
        database.execute(f"""CREATE TABLE remark_{index} AS TABLE {table};
            ALTER TABLE remark_{index} ADD {foreign_key} REFERENCES {table} {action}""")
    database.execute("CALL idempotency.purge_idempotency()")
    assert count(database, table) == 0
    for index, action in enumerate(actions):
        assert count(database, f"remark_{index}") == ("CASCADE" not in action)


def test_plain_grant_opens_current_request(database: psycopg.Connection) -> None:
    """As docs/reference-requests.md says."""
    role, call = f"trigger_{uuid.uuid4().hex}", "idempotency.current_request()"
    database.execute(f"CREATE ROLE {role}; GRANT USAGE ON SCHEMA idempotency TO {role}; SET ROLE {role}")
    with pytest.raises(psycopg.errors.InsufficientPrivilege):
        count(database, call)
    database.execute(f"RESET ROLE; GRANT EXECUTE ON FUNCTION {call} TO {role}")
    with database.transaction(force_rollback=True):
        database.execute(f"SELECT idempotency.reserve_request({KEY}, '1'); SET LOCAL ROLE {role}")
        assert value(database, f"SELECT request_key FROM {call}") == "key-1"
