"""examples/kafka, against librdkafka's mock cluster on loopback."""

import ctypes
import os
import subprocess
import sys
import time
from contextlib import ExitStack, contextmanager

import psycopg
import pytest
import readings
from confluent_kafka import Producer, cimpl
from faults import PATIENCE, count, failing_once, lost_commit_reply, trigger, until, value
from manual import ROOT, Recipe

EXAMPLE = ROOT / "examples/kafka"
PARTITIONS = 4  # The mock cluster's default.
# The mock cluster has no controller to answer describe_topics, so its own ID stands in for the topic's.
CONSUMER = """
import readings, unittest.mock
readings.AdminClient = admin = unittest.mock.MagicMock()
admin().describe_topics()["readings"].result().topic_id = {topic_id!r}
readings.run({settings}, "readings")
"""
pytestmark = pytest.mark.extension


@contextmanager
def mock_cluster():
    """Yields its address. Only the C API can turn off the three seconds that a new group waits for more members."""
    library = ctypes.CDLL(cimpl.__file__)

    def call(name, *arguments):
        function = getattr(library, f"rd_kafka_{name}")
        function.restype = ctypes.c_void_p
        return ctypes.c_void_p(function(*arguments))

    client = call("new", 0, None, None, ctypes.c_size_t(0))
    cluster = call("mock_cluster_new", client, 1)
    call("mock_group_initial_rebalance_delay_ms", cluster, 0)
    try:
        yield ctypes.string_at(call("mock_cluster_bootstraps", cluster)).decode()
    finally:
        call("mock_cluster_destroy", cluster)
        call("destroy", client)


class Topic:
    def __init__(self, database, stack):
        self.database, self.stack, self.sent = database, stack, 0
        self.settings = {"bootstrap.servers": stack.enter_context(mock_cluster())}
        self.producer = Producer(self.settings | {"log_level": 0})
        self.cluster = self.producer.list_topics(timeout=PATIENCE)
        self.settings |= {"session.timeout.ms": "2500", "heartbeat.interval.ms": "200", "fetch.wait.max.ms": "50"}

    def produce(self):
        for _ in range(10 * PARTITIONS):
            self.producer.produce("readings", str(self.sent), partition=self.sent % PARTITIONS)
            self.sent += 1
        assert self.producer.flush(PATIENCE) == 0
        time.sleep(0.1)  # The mock cluster discards the oldest records of a large log.

    def start_consumer(self, name="consumer", **options):
        command = [sys.executable, "-c", CONSUMER.format(topic_id=self.cluster.cluster_id, settings=self.settings)]
        environment = os.environ | {"PGAPPNAME": name}
        process = self.stack.enter_context(subprocess.Popen(command, cwd=EXAMPLE, env=environment, **options))
        self.stack.callback(process.kill)
        return process

    def is_consumed(self):
        end = self.sent // PARTITIONS - 1
        return count(self.database, f'idempotency.accepted_position WHERE "position" >= {end}') == PARTITIONS

    def check(self):
        until(self.is_consumed)
        bodies = value(self.database, "SELECT array_agg(body) FROM reading")
        assert sorted(map(int, bodies)) == list(range(self.sent))


@pytest.fixture
def topic(database):
    Recipe(EXAMPLE / "README.md", "A Kafka consumer").define(database)
    database.execute("ALTER TABLE reading ADD consumer text DEFAULT current_setting('application_name')")
    with ExitStack() as stack:
        yield Topic(database, stack)


def test_rebalance(database, topic):
    def applies_everything(name):
        topic.produce()
        return count(database, f"(SELECT DISTINCT stream FROM reading WHERE consumer = '{name}') AS s") == PARTITIONS

    topic.produce()
    topic.start_consumer("a")
    leaver = topic.start_consumer("b")
    until(lambda: topic.produce() or value(database, "SELECT count(DISTINCT consumer) = 2 FROM reading"))
    database.execute("UPDATE reading SET consumer = NULL")
    leaver.kill()
    until(lambda: applies_everything("a"))  # Records keep arriving during the rebalance.
    topic.check()


def test_rollback_and_lost_reply(database, topic):
    topic.produce()
    with failing_once(database, "reading"), lost_commit_reply():
        topic.start_consumer()
        until(lambda: value(database, "SELECT is_called FROM writes"))
        topic.produce()
        until(topic.is_consumed)
        topic.produce()
        topic.check()


def test_restart_after_a_record_that_cannot_be_applied(database, topic):
    topic.produce()
    with trigger(database, "reading", "IF NEW.body = '21' THEN RAISE check_violation; END IF"):
        assert b"CheckViolation" in topic.start_consumer(stderr=subprocess.PIPE).communicate(timeout=PATIENCE)[1]
    topic.produce()
    topic.start_consumer()
    topic.check()


def test_recreated_topic_then_a_position_that_is_not_in_the_log(database, topic):
    topic.produce()
    first = topic.start_consumer()
    topic.check()
    first.kill()

    recreated = Topic(database, topic.stack)
    recreated.produce()
    recreated.produce()
    second = recreated.start_consumer()
    until(lambda: count(database, 'idempotency.accepted_position WHERE "position" = 19') == PARTITIONS)
    bodies = value(database, "SELECT array_agg(body) FROM reading")
    assert sorted(map(int, bodies)) == sorted([*range(topic.sent), *range(recreated.sent)])
    second.kill()

    database.execute('UPDATE idempotency.accepted_position SET "position" = 1000')
    third = recreated.start_consumer(stderr=subprocess.PIPE)
    assert b"AUTO_OFFSET_RESET" in third.communicate(timeout=PATIENCE)[1]


def test_statement_pairs_arrays_that_start_at_0(database: psycopg.Connection) -> None:
    """psycopg sends no such array, but a port of the statement to another driver can."""
    Recipe(EXAMPLE / "README.md", "A Kafka consumer").define(database)
    arrays = {"offsets": "[0:1]={7,9}", "bodies": "[0:1]={a,b}"}
    database.execute(readings.APPLY, {"subscriber": "climate", "stream": "readings/0", **arrays})
    assert database.execute('SELECT "position", body FROM reading ORDER BY 1').fetchall() == [(7, b"a"), (9, b"b")]
