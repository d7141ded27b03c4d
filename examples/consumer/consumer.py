#!/usr/bin/env python3
"""A consumer of NATS JetStream: polls a batch, applies it in one transaction, and acknowledges after the commit.

    consumer.py NATS_URL

It may be killed at any moment: what was not acknowledged is delivered again, and what was applied is then known.
"""

import asyncio
import sys

import nats
import psycopg

CONSUME = "SELECT take_orders(%s::bigint[], %s::bytea[], %s::bytea[])"


def message_id(headers: dict[str, str]) -> bytes:
    """Returns the producer's ID, which stays the same if the producer sends the message again."""
    found = headers.get("Message-Id") or headers.get("Nats-Msg-Id", "")
    return found.encode(errors="surrogateescape")


async def main(url):
    broker = await nats.connect(url)
    orders = await broker.jetstream().pull_subscribe("orders", durable="warehouse")
    # Each statement is a transaction of its own.
    database = psycopg.connect(autocommit=True)
    while True:
        try:
            batch = await orders.fetch(25, timeout=1)
        except nats.errors.TimeoutError:
            continue
        ids = [message_id(message.headers or {}) for message in batch]
        # The database parses each message separately, so a malformed one cannot fail the batch.
        contents = [message.data for message in batch]
        sequences = [message.metadata.sequence.stream for message in batch]
        verdicts = [verdict for (verdict,) in database.execute(CONSUME, (sequences, ids, contents))]
        print("committed", *verdicts, flush=True)
        # Failed messages are acknowledged too: they were committed to dead_letter.
        for message in batch:
            await message.ack()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
