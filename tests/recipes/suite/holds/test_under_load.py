"""Concurrent clients, two sweepers, a purge and killed sessions. The clients' own notes give the expected balances."""

import os
import random
from collections import Counter, defaultdict
from concurrent.futures import ThreadPoolExecutor
from itertools import chain

import psycopg
import pytest
from faults import count, until, value
from holding import LEVELS, age_records, balance, expire, hold, isolate, settle, sweep, top_up
from prepaid import OWNER
from psycopg import errors
from psycopg.types.json import Jsonb

ACCOUNTS, CLIENTS, ROUNDS, LAST_TOP_UP = (1, 2), 4, 10, 10**6
TRANSFER = "SELECT idempotency.run_once(%s, 'transfer:v1', %s, %s, 'transfer(jsonb)')"
WRITERS = "pg_stat_activity WHERE datname = current_database() AND backend_xid IS NOT NULL"
KILL = """SELECT pg_terminate_backend(pid) FROM (
              SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND application_name = 'victim'
               ORDER BY backend_xid IS NULL, random() LIMIT 1) AS victim"""


class Session:
    """Retries a statement after a lost connection, a serialization failure or a deadlock."""

    def __init__(self, role="webapp"):
        self.role, self.connection, self.losses = role, None, 0

    def call(self, statement, *arguments):
        """Returns the statement's rows, or None if the balance is too low."""

        def attempt():
            """Wraps the result in a list, because `until` retries after any false value."""
            try:
                if not self.connection:
                    self.connection = psycopg.connect(user=self.role, autocommit=True)
                    self.connection.execute("SET application_name = victim")
                cursor = self.connection.execute(statement, arguments or None)
                return [cursor.fetchall() if cursor.description else []]
            except errors.RaiseException as error:
                assert error.diag.message_primary == "insufficient balance"
                return [None]
            except errors.SerializationFailure:
                return None
            except psycopg.OperationalError:
                if not (self.connection and self.connection.broken):
                    raise
                self.connection, self.losses = None, self.losses + 1

        return until(attempt)[0]


class Client(Session):
    def __init__(self, seed):
        super().__init__()
        self.seed, self.random, self.changes = seed, random.Random(seed), Counter()
        self.due = defaultdict(list)  # The settlements for each later round.

    def step(self, number, settlements):
        """Sends the settlements, and then makes a top-up, a transfer and a hold."""
        for settlement in settlements:
            assert self.call("SELECT settle(%s, %s, %s)", *settlement)
        account, other = self.random.sample(ACCOUNTS, 2)
        amount, key = self.random.randint(1, 200), f"{self.seed} {number}"
        self.call("SELECT top_up(%s, %s, %s)", key, account, amount)
        self.changes[account] += amount
        if self.call(TRANSFER, str(account), key, Jsonb({"to": other, "amount": amount})):
            self.changes.update({account: -amount, other: amount})
        # A hold whose response is lost, or whose client crashes, is left to the sweepers.
        if (held := self.call("SELECT hold(%s, %s)", account, amount)) and self.random.random() < 0.8:
            cost = int(amount * self.random.choice([0, 0.5, 1, 2, 15]))
            self.due[number + self.random.randint(1, 3)].append((account, held[0][0], cost))
            self.changes[account] -= cost


@pytest.mark.parametrize("level", LEVELS)
def test_balances_stay_exact(admin, monkeypatch, level):
    isolate(monkeypatch, level)
    clients = [Client(f"{os.environ.get('SEED')} {level} {number}") for number in range(CLIENTS)]
    jobs = [(Session(), "CALL release_holds()") for _ in range(2)]
    jobs.append((Session(OWNER), "CALL idempotency.purge_idempotency()"))
    with ThreadPoolExecutor(CLIENTS + len(jobs)) as threads:
        for number in range(ROUNDS):
            age_records(admin)
            if number % 2:
                expire(admin)
            # Each client also sends the settlement of its neighbor, so that every settlement has a duplicate.
            due = [client.due.pop(number, []) for client in clients]
            work = [threads.submit(it.step, number, due[index] + due[index - 1]) for index, it in enumerate(clients)]
            work += [threads.submit(session.call, statement) for session, statement in jobs]
            until(lambda work=work: count(admin, WRITERS) or all(each.done() for each in work))
            admin.execute(KILL)
            for each in work:
                each.result()
    sessions = clients + [session for session, _ in jobs]
    assert sum(session.losses for session in sessions) > 0

    until(lambda: not admin.execute(KILL).rowcount)
    for session in sessions:
        if session.connection:
            session.connection.close()
    for client in clients:
        for buyer, hold_id, cost in chain(*client.due.values()):
            settle(admin, hold_id, cost, buyer)
    for account in ACCOUNTS:
        top_up(admin, LAST_TOP_UP, account)
        hold(admin, 1, account)  # Pays the debts.
    expire(admin)
    assert sweep() == []
    for account in ACCOUNTS:
        expected = 1000 + LAST_TOP_UP + sum(client.changes[account] for client in clients)
        assert balance(admin, account) == expected
        assert value(admin, "SELECT sum(amount) FROM ledger WHERE account_id = %s", account) == expected
    assert count(admin, "idempotency.verify_idempotency()") == 0
