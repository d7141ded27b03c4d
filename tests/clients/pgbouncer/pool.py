"""Clients of a pool that has fewer server connections than they are, while the extension changes beneath them."""

import os
import random
import threading
from pathlib import Path

import psycopg
from psycopg.types.json import Jsonb

CLIENTS, KEYS = 8, 60


def pooled(user="shop", **more):
    # Every statement is prepared by name, from its first use on.
    return psycopg.connect(user=user, prepare_threshold=0, autocommit=True, **more)


def direct():
    """As a superuser, past the pool."""
    return psycopg.connect(host=os.environ["SERVER_HOST"], port=os.environ["SERVER_PORT"], autocommit=True)


def configure(setting):
    with psycopg.connect(user="admin", dbname="pgbouncer", autocommit=True) as console:
        console.execute(f"SET {setting}")


def value(connection, query, *parameters):
    return connection.execute(query, parameters).fetchone()[0]


def check(what, wanted, got):
    if wanted != got:
        raise SystemExit(f"FAILED: {what}\n  wanted: {wanted}\n  got:    {got}")
    print("-", what)


def settings():
    """Two clients take turns on one server connection."""
    with direct() as owner:
        owner.execute("CREATE ROLE web LOGIN")
        owner.execute("SELECT grant_idempotency('web', 'use', scope_setting => 'app.tenant_id')")
    ping = "SELECT state FROM run_sql_once(%s, 'ping:v1', %s, '{}', 'SELECT 1')"
    with pooled("web", dbname="one_connection") as ada, pooled("web", dbname="one_connection") as bob:
        check("both clients have the same server connection", value(ada, "SELECT pg_backend_pid()"),
              value(bob, "SELECT pg_backend_pid()"))
        before = value(bob, "SELECT array_agg(name || '=' || setting ORDER BY name) FROM pg_settings")
        with ada.transaction():
            ada.execute("SELECT set_config('app.tenant_id', 'ada', true)")
            ada.execute("SET LOCAL idempotency.wait_timeout = '1s'")
            check("a call for the tenant that the transaction names", "completed", value(ada, ping, "ada", "k-1"))
        for who, client in ("another client", bob), ("the same client's next transaction", ada):
            try:
                client.execute(ping, ("ada", "k-1"))
                raise SystemExit(f"FAILED: {who} speaks for the tenant")
            except psycopg.errors.InsufficientPrivilege as error:
                check(f"{who} does not speak for the tenant", "idempotency_scope", error.diag.constraint_name)
        after = value(bob, "SELECT array_agg(name || '=' || setting ORDER BY name) FROM pg_settings"
                           " WHERE name <> 'idempotency.unknown_operations' AND name NOT LIKE 'idempotency.%%'")
        check("no setting of the server connection has changed", before, after)
        check("nor has the wait", "-1", value(bob, "SELECT current_setting('idempotency.wait_timeout')"))


def options():
    """A wait that is set when the client connects."""
    wait = "-c idempotency.wait_timeout=2s"
    try:
        pooled(options=wait)
        raise SystemExit("FAILED: PgBouncer takes options that it does not track")
    except psycopg.OperationalError as error:
        check("PgBouncer refuses the connection", True, "unsupported startup parameter" in str(error))
    configure("ignore_startup_parameters = 'extra_float_digits,options'")
    with pooled(options=wait) as client:
        value(client, "SELECT count(*) FROM current_request()")  # loads the library
        check("or, where it is told to ignore them, drops them", "-1",
              value(client, "SELECT current_setting('idempotency.wait_timeout')"))


def crowded():
    """No server connection becomes free."""
    with pooled(dbname="one_connection") as holder, holder.transaction():
        value(holder, "SELECT 1")
        configure("query_wait_timeout = 1")  # Only now, because the holder's backend may need longer to start.
        try:
            with pooled(dbname="one_connection") as late:
                value(late, "SELECT 1")
            raise SystemExit("FAILED: there is more than one connection")
        except psycopg.OperationalError as error:
            check("the client loses its connection", ("FATAL", "08P01"), (error.diag.severity, error.sqlstate))
    configure("query_wait_timeout = 120")


def storm(change):
    """Every client asks for every key, in an order of its own, while the extension is changed."""
    replies, met, failed = [dict() for _ in range(CLIENTS)], set(), []
    half = threading.Barrier(CLIENTS + 1, timeout=60)

    def client(number):
        keys = random.sample(range(KEYS), KEYS)
        try:
            with pooled() as connection:
                for place, key in enumerate(keys):
                    if place == KEYS // 3:
                        half.wait()
                    replies[number][key] = ask(connection, f"{change.__name__}-{key}", met)
        except Exception as error:
            failed.append(error)
            half.abort()

    threads = [threading.Thread(target=client, args=(number,)) for number in range(CLIENTS)]
    for thread in threads:
        thread.start()
    half.wait()
    with direct() as owner:
        change(owner)
    for thread in threads:
        thread.join()
    check(f"{change.__doc__}: every error that clients met went away when they repeated the call", [], failed)
    print("  met:", ", ".join(sorted(met)) or "none")
    check("all clients have the same replies", 1, len({tuple(sorted(each.items())) for each in replies}))
    with direct() as owner:
        check("and every key was performed once", (KEYS, KEYS), owner.execute(
            "SELECT count(*), count(DISTINCT customer) FROM payment WHERE customer LIKE %s",
            (change.__name__ + "-%",)).fetchone())


def ask(connection, key, met):
    """Repeats the call whatever its error was, on the same connection: none may stay."""
    for _ in range(20):
        try:
            return value(connection, "SELECT response FROM run_once(%s, %s, %s, %s, %s)", "shop-7", "take-payment:v1",
                         key, Jsonb({"customer": key, "cents": 5}), "take_payment(jsonb)")["payment_id"]
        except psycopg.Error as error:
            met.add(f"{error.sqlstate} ({error.diag.message_primary})")
    raise TimeoutError("no answer after 20 attempts")


def update(owner):
    """the extension updated"""
    version = value(owner, "SELECT extversion FROM pg_extension WHERE extname = 'idempotency'")
    folder = Path(value(owner, "SELECT setting FROM pg_config WHERE name = 'SHAREDIR'")) / "extension"
    script = folder / f"idempotency--{version}--{version}.later.sql"
    # What a later version may do to tables, types and functions.
    script.write_text("""
        ALTER TABLE @extschema@.idempotency_record ADD COLUMN later text;
        ALTER TYPE @extschema@.idempotency_outcome ADD ATTRIBUTE later text;
        DO $$ BEGIN EXECUTE (SELECT string_agg(pg_get_functiondef(objid), ';')
            FROM pg_depend JOIN pg_proc ON pg_proc.oid = objid
           WHERE classid = 'pg_proc'::regclass AND refclassid = 'pg_extension'::regclass AND deptype = 'e'
             AND refobjid = (SELECT oid FROM pg_extension WHERE extname = 'idempotency')); END $$;
    """, encoding="ascii")
    try:
        owner.execute(f"ALTER EXTENSION idempotency UPDATE TO '{version}.later'")
    finally:
        script.unlink()


def make_anew(owner):
    """the extension dropped and created again with what it kept"""
    tables = "idempotency_record", "account"
    with owner.transaction():
        # Else a call could commit after its table was copied, and be performed again.
        owner.execute(f"LOCK TABLE {', '.join(tables)}")
        for table in tables:
            owner.execute(f"CREATE TABLE kept_{table} AS TABLE {table}")
        owner.execute("DROP EXTENSION idempotency")
        owner.execute("CREATE EXTENSION idempotency")
        for table in tables:
            owner.execute(f"INSERT INTO {table} TABLE kept_{table}")
        owner.execute("SELECT grant_idempotency('shop', 'use', scopes => '{*}')")


settings()
options()
crowded()
storm(make_anew)
storm(update)
