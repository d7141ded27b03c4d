#!/usr/bin/env python3
"""Publishes orders, some of them twice and some of them bad, lets consumers apply them, and kills these at random,
above all between their commit and their acknowledgement. In the end the projection is exact.

    play.py NATS_URL        LONG=1 for ten times as much; SEED= repeats the choices
"""

import asyncio
import collections
import json
import os
import pathlib
import random
import sys
import uuid

import nats
import psycopg
from nats.js.api import AckPolicy, ConsumerConfig

EXAMPLE = pathlib.Path(__file__).resolve().parents[3] / "examples" / "consumer"
TIMES = 10 if os.environ.get("LONG") else 1
ORDERS, TWICE, KILLS, CONSUMERS = 800 * TIMES, 80 * TIMES, 12 * TIMES, 3
BAD = 100  # one order in so many has no weight, which its effect refuses
AGAIN_AFTER = 0.5  # seconds until what was not acknowledged is delivered again
PATIENCE = 120 * TIMES  # of a machine that has other work to do
# Headers and bodies that cannot be passed to consume_batch() as they are.
MALFORMED = [
    ({"Message-Id": "nul"}, rb'{"order": 0, "grams": 1, "note": "\u0000"}'),
    ({"Message-Id": "surrogate"}, rb'{"order": 0, "grams": 1, "note": "\ud800"}'),
    ({"Message-Id": "number"}, b'{"order": 0, "grams": 1e999999}'),
    ({"Message-Id": "deep"}, b"[" * 200_000 + b"]" * 200_000),
    ({"Message-Id": "binary"}, b"\xff\x00"),
    ({"Message-Id": "empty"}, b""),
    ({"Message-Id": "a\0b"}, b'{"order": 0, "grams": 2}'),
    (None, b'{"order": 0, "grams": 3}'),
]


def order(number):
    return {"order": number, "grams": 0 if number % BAD == 0 else 100 + number}


async def publish(stream):
    """The producer did not get some of its replies, and sends those orders again."""
    numbers = list(range(1, ORDERS + 1)) + random.sample(range(1, ORDERS + 1), TWICE)
    random.shuffle(numbers)

    def publication(number):
        headers = {"Message-Id": f"orders-{number}"}
        if number % 3 == 0:  # The broker drops the second copy of these.
            headers = {"Nats-Msg-Id": f"orders-{number}"}
        elif number % 3 == 1:  # A consumer that has recorded Message-Id must keep using it.
            headers["Nats-Msg-Id"] = str(uuid.uuid4())
        return stream.publish("orders", json.dumps(order(number)).encode(), headers=headers)

    for headers, body in MALFORMED:
        await stream.publish("orders", body, headers=headers)
    for first in range(0, len(numbers), 100):
        await asyncio.gather(*map(publication, numbers[first : first + 100]))


async def consume(url, state):
    """Keeps one consumer running, and kills it now and then."""
    while not state["is_over"]:
        consumer = await asyncio.create_subprocess_exec(
            sys.executable, EXAMPLE / "consumer.py", url, stdout=asyncio.subprocess.PIPE
        )
        state["running"].add(consumer)
        if state["is_over"]:  # The run has ended while this consumer was being started.
            consumer.kill()
        async for line in consumer.stdout:
            state["verdicts"].update(line.decode().split()[1:])
            if state["kills"] < KILLS and random.random() < 0.4:
                state["kills"] += 1
                # At once, or while it acknowledges, polls or calls again.
                await asyncio.sleep(random.choice([0, 0, random.random() / 50]))
                consumer.kill()
                break
        await consumer.wait()
        state["running"].discard(consumer)
        if consumer.returncode not in (-9, None) and not state["is_over"]:
            raise SystemExit(f"FAILED: a consumer ended with {consumer.returncode}")


async def is_empty(stream):
    """Whether nothing is waiting, nor with a consumer that has not acknowledged it."""
    warehouse = await stream.consumer_info("ORDERS", "warehouse")
    return warehouse.num_pending == 0 and warehouse.num_ack_pending == 0


async def main(url):
    database = psycopg.connect(autocommit=True)
    database.execute((EXAMPLE / "projection.sql").read_text())
    broker = await nats.connect(url)
    stream = broker.jetstream()
    await stream.add_stream(name="ORDERS", subjects=["orders"])
    await stream.add_consumer(
        "ORDERS", ConsumerConfig(durable_name="warehouse", ack_policy=AckPolicy.EXPLICIT, ack_wait=AGAIN_AFTER)
    )
    await publish(stream)

    state = {"is_over": False, "kills": 0, "verdicts": collections.Counter(), "running": set()}
    consumers = [asyncio.create_task(consume(url, state)) for _ in range(CONSUMERS)]
    try:
        async with asyncio.timeout(PATIENCE):
            while not await is_empty(stream):
                for consumer in consumers:
                    if consumer.done():
                        consumer.result()
                await asyncio.sleep(0.1)
    finally:
        state["is_over"] = True
        for consumer in list(state["running"]):
            consumer.kill()
        await asyncio.gather(*consumers, return_exceptions=True)
        await broker.close()

    good = [order(number) for number in range(1, ORDERS + 1) if number % BAD]
    wanted = (len(good), len(good), sum(order["grams"] for order in good), len(good))
    got = database.execute(
        """SELECT count(*), count(DISTINCT order_id), sum(grams)::bigint,
                  (SELECT count(*) FROM accepted_message WHERE subscriber = 'warehouse') FROM parcel"""
    ).fetchone()
    print(f"{state['kills']} consumers killed; of the deliveries that were committed: {dict(state['verdicts'])}")
    print(f"parcels, different ones, their weight, marks: {got}, and {wanted} is exact")
    rejected = {body for _, body in MALFORMED} | {json.dumps(order(n)).encode() for n in range(BAD, ORDERS + 1, BAD)}
    if {body for (body,) in database.execute("SELECT body FROM dead_letter")} != rejected:
        raise SystemExit("FAILED: dead_letter does not hold exactly the rejected messages")
    # How often it comes to a kill is left to chance, within limits.
    if got != wanted or state["kills"] < KILLS // 4 or not state["verdicts"]["duplicate"]:
        raise SystemExit("FAILED")


if __name__ == "__main__":
    seed = os.environ.get("SEED") or str(random.randrange(2**32))
    print(f"seed {seed}")
    random.seed(seed)
    asyncio.run(main(sys.argv[1]))
