"""Calls that may be repeated, from Python with asyncpg. The server is the one of PGHOST, PGPORT and so on."""

import asyncio
import json
import os
import random
import re
import uuid
from collections import deque
from datetime import timedelta

import asyncpg

# What goes away by itself: a serialization failure, a deadlock, a key that is held, a server that restarts.
REPEAT = {"40001", "40P01", "55P03", "57P01", "57P02", "57P03"}
SHOP = 7
LOST = (asyncpg.PostgresConnectionError, asyncpg.InterfaceError, OSError)


async def connect(name="shop"):
    connection = await asyncpg.connect(server_settings={"application_name": name})
    await connection.set_type_codec("jsonb", schema="pg_catalog", encoder=json.dumps, decoder=json.loads)
    return connection


def is_lost(error):
    """Without an error of the server's, or with a FATAL one: that of a pooler whose server has gone is 08P01."""
    sqlstate = getattr(error, "sqlstate", None)
    return not sqlstate or re.match(os.environ["LOST_SQLSTATES"], sqlstate) or error.severity == "FATAL"


def describe(error):
    if is_lost(error):
        return "a lost connection"
    return " ".join(filter(None, [error.sqlstate, error.constraint_name]))


async def transaction(call, name="shop", **options):
    connection = await connect(name)
    try:
        async with connection.transaction(**options):  # commits at its end
            return await call(connection)
    finally:
        connection.terminate()


async def repeating(call, name="shop", before_next=None, **options):
    """Runs call(connection) as a transaction, again where that can help. The key is the caller's, made before."""
    for attempt in range(8):
        try:
            return await transaction(call, name, **options)
        except (*LOST, asyncpg.PostgresError) as error:
            if not is_lost(error) and error.sqlstate not in REPEAT:
                raise
            print("again after", describe(error))
            if before_next:
                await before_next()
            await asyncio.sleep(random.uniform(0, 0.01 * 2**attempt))
    raise TimeoutError("no answer after 8 attempts")


def debit(account_id, key, amount):
    async def call(connection):
        # A key is text: the driver looks at the function's types and not at the value's.
        reply = await connection.fetchval("SELECT debit_once($1, $2, $3)", account_id, str(key), amount)
        return reply["balance"]  # an int of any size

    return call


def pay(key, request, wait=None):
    async def call(connection):
        state, replayed, response = await connection.fetchrow(
            "SELECT state, replayed, response FROM run_once($1, $2, $3, $4, $5, wait_timeout => $6)",
            str(SHOP), "take-payment:v1", str(key), request, "take_payment(jsonb)", wait,
        )  # fmt: skip
        assert state == "completed"
        return f"payment {response['payment_id']} of {response['customer']}, {'replayed' if replayed else 'new'}"

    return call


async def main():
    # The reply is lost on its way: the retry gets it.
    print("balance", await repeating(debit(1, uuid.uuid4(), 100), name="unlucky-debit"))
    print("balance", await repeating(debit(2, uuid.uuid4(), 2)))

    key = uuid.uuid4()
    print(await repeating(pay(key, {"customer": "Zoë", "cents": 500})))
    print(await repeating(pay(key, {"cents": 500, "customer": "Zoë"})))

    # Errors that no repetition helps.
    for call in pay(key, {"customer": "Zoë", "cents": 501}), debit(1, uuid.uuid4(), 5000):
        try:
            await repeating(call)
        except asyncpg.PostgresError as error:
            print(describe(error))

    # Another transaction holds the key, and ends before the second attempt.
    key, request = uuid.uuid4(), {"customer": "bob", "cents": 500}
    holder = await connect()
    held = holder.transaction()
    await held.start()
    await pay(key, request)(holder)
    print(await repeating(pay(key, request, wait=timedelta(0)), before_next=held.commit))
    await holder.close()

    # Another transaction has used the key since this one's snapshot was taken.
    key, request = uuid.uuid4(), {"customer": "eve", "cents": 500}
    rivals = [pay(key, request)]

    async def late(connection):
        await connection.execute("SELECT count(*) FROM payment")
        if rivals:
            await repeating(rivals.pop())
        return await pay(key, request)(connection)

    print(await repeating(late, isolation="repeatable_read"))

    # The driver repeats nothing by itself: the effect counts its calls.
    states = []
    for sqlstate in "22023", "40001", "40P01", "55P03", "55000", "P0001":
        fail = "SELECT state FROM run_once($1, $2, $3, $4, $5)"
        values = "shop-7", "fail:v1", str(uuid.uuid4()), {"sqlstate": sqlstate}, "fail(jsonb)"
        try:
            await transaction(lambda connection: connection.fetchval(fail, *values))
        except asyncpg.PostgresError as error:
            states.append(error.sqlstate)
    print("failed with", *states)

    # A consumer. What it has not acknowledged is delivered again, so it acknowledges after the commit.
    queue = deque([{"id": uuid.uuid4(), "account_id": 1, "amount": 50}])
    while queue:
        message = queue[0]
        values = "billing", message["id"], message["account_id"], message["amount"]
        try:
            balance = await transaction(
                lambda connection: connection.fetchval("SELECT consume_once($1, $2, $3, $4)", *values), "unlucky-message"
            )
        except LOST as error:
            if not is_lost(error):
                raise
            print("not acknowledged after", describe(error))
            continue
        queue.popleft()
        print("acknowledged,", "applied before" if balance is None else f"balance {balance}")


asyncio.run(main())
