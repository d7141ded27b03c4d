"""A Kafka consumer that keeps its offsets in PostgreSQL, and applies each record once: readings.py SERVERS TOPIC"""

import logging
import sys
import time
from collections import defaultdict

import psycopg
from confluent_kafka import OFFSET_BEGINNING, Consumer, KafkaException, Message, TopicCollection, TopicPartition
from confluent_kafka.admin import AdminClient

SUBSCRIBER = "climate"
GENERATION = 1  # Increase it only to recover from a truncated log; see README.md.
APPLY = """
    WITH fresh AS MATERIALIZED (
        SELECT * FROM ROWS FROM (
            idempotency.accept_positions(%(subscriber)s, %(stream)s, %(offsets)s::bigint[]),
            unnest(%(bodies)s::bytea[])) AS m (n, "position", verdict, body)
         WHERE verdict = 'accepted')
    INSERT INTO reading (stream, "position", body)
    SELECT %(stream)s, "position", body FROM fresh
"""


def log_name(settings: dict[str, str], topic: str) -> str:
    """Returns the prefix of the stream names. It has the topic's ID, because a recreated topic reuses offsets."""
    admin = AdminClient({**settings})
    description = admin.describe_topics(TopicCollection([topic]))[topic].result()
    return f"{topic}/{description.topic_id}/{GENERATION}"


def apply(database: psycopg.Connection, log: str, records: list[Message]) -> None:
    """Commits the new records of a batch together with their positions."""
    streams = defaultdict(list)
    for record in records:
        if record.error():
            raise KafkaException(record.error())
        streams[f"{log}/{record.partition()}"].append(record)
    with database.transaction():
        for stream, batch in sorted(streams.items()):  # A fixed lock order prevents deadlocks during a rebalance.
            columns = {"offsets": [each.offset() for each in batch], "bodies": [each.value() for each in batch]}
            database.execute(APPLY, {"subscriber": SUBSCRIBER, "stream": stream, **columns})


def next_offset(database: psycopg.Connection, log: str, partition: TopicPartition) -> TopicPartition:
    """Returns the partition with the offset of its first record that has not been applied."""
    query = "SELECT COALESCE(idempotency.find_position(%s, %s) + 1, %s)"
    [(offset,)] = database.execute(query, [SUBSCRIBER, f"{log}/{partition.partition}", OFFSET_BEGINNING])
    return TopicPartition(partition.topic, partition.partition, offset)


def run(settings: dict[str, str], topic: str) -> None:
    """Consumes until an error other than a temporary database failure occurs, and raises it."""
    log = log_name(settings, topic)
    database = psycopg.connect(autocommit=True)
    # If a stored position is no longer in the log, fail instead of skipping records.
    consumer = Consumer({**settings, "group.id": SUBSCRIBER, "enable.auto.commit": False, "auto.offset.reset": "error"})

    def on_assign(_: Consumer, partitions: list[TopicPartition]) -> None:
        consumer.assign([next_offset(database, log, partition) for partition in partitions])

    consumer.subscribe([topic], on_assign=on_assign)
    try:
        while True:
            if not (records := consumer.consume(500, timeout=0.5)):
                continue
            try:
                apply(database, log, records)
            except psycopg.OperationalError:
                logging.exception("the batch may have rolled back")
                database.close()
                time.sleep(1)
                database = psycopg.connect(autocommit=True)
                # The consumer has moved past the batch, and accepting the next one would skip it permanently.
                for partition in consumer.assignment():
                    consumer.seek(next_offset(database, log, partition))
    finally:
        consumer.close()
        database.close()


if __name__ == "__main__":
    run({"bootstrap.servers": sys.argv[1]}, sys.argv[2])
