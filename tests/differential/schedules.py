"""Draws random schedules, at READ COMMITTED. A workload has few keys, so that its calls collide.

Each schedule has its own `name` for subscribers, scopes and keys. Otherwise, the dead index entries of earlier
schedules would keep direct access off its fast paths.
"""

from collections.abc import Iterator
from random import Random

from psycopg.pq import TransactionStatus
from sessions import SESSIONS, Sessions

LENGTH = 30
MESSAGE_IDS = "abcdefgh"


def usually(random: Random, usual: object, *others: object) -> object:
    return usual if random.random() < 0.9 else random.choice(others)


def debit(random: Random, name: str) -> str:
    key, account = random.randrange(4), usually(random, random.choice([1, 1, 2]), 3)
    return f"SELECT debit_once({account}, '{name}-{key}', {usually(random, [5, 30, 60, 70][key], 0, 1, 200)})"


def credit(random: Random, name: str) -> str:
    key = random.randrange(4)
    # The last amount overflows unless the balance is below 30.
    account, amount = usually(random, key % 2 + 1, 1, 3), usually(random, [5, 20, 50, 2**63 - 30][key], 0, 1)
    return f"SELECT consume_once('{name}', '{key:032}', {account}, {amount})"


def message(random: Random, name: str) -> str:
    return f"SELECT accept_message('{name}', '{random.choice(MESSAGE_IDS)}', '{usually(random, 1, 2)}')"


def batch(random: Random, name: str) -> str:
    ids = random.choices(MESSAGE_IDS, k=random.choice([1, 1, 3, 4]))
    messages = ",".join(str(usually(random, 1, 2)) for _ in ids)
    return f"SELECT verdict FROM accept_messages('{name}', '{{{','.join(ids)}}}', '{{{messages}}}')"


def request(random: Random, name: str) -> str:
    key, scope, operation = random.randrange(4), usually(random, name, f"{name}-b"), usually(random, "a:v1", "b:v1")
    body = [key % 2 + 1, usually(random, [5, 30, 60, 70][key], 1)]
    call = f"run_once('{scope}', '{operation}', '{key}', '{body}', 'withdraw(jsonb)')"
    return f"SELECT state, replayed, response, http_status FROM {call}"


def plain_sql(random: Random, _name: str) -> str:
    where = f"WHERE account_id = {random.choice([1, 1, 2])}"
    lock = random.choice(["", "FOR UPDATE", "FOR UPDATE", "FOR NO KEY UPDATE", "FOR SHARE", "FOR KEY SHARE"])
    if random.random() < 0.3:
        return f"UPDATE account SET balance = {random.choice(['0', 'balance + 50'])} {where}"
    return f"SELECT balance FROM account {where} {lock}"


# A workload of one function reaches races that are too rare in a mixture.
WORKLOADS = {
    "debit_once": [debit],
    "consume_once": [credit],
    "accept_message": [message],
    "accept_messages": [batch],
    "run_once": [request],
    "debits_and_plain_sql": [debit, debit, plain_sql],
    "mixed": [debit, credit, credit, message, batch, request, plain_sql, plain_sql],
}


def draw(workload: str, seed: int, sessions: Sessions) -> Iterator[tuple[int, str]]:
    """Yields sessions and their statements. Each statement suits the current state of `sessions`."""
    random, has_savepoint = Random(seed), set()
    for _ in range(LENGTH):
        session = random.choice([session for session in SESSIONS if session not in sessions.waiting])
        status, chance = sessions.status(session), random.random()
        if status == TransactionStatus.INERROR:
            yield session, "ROLLBACK TO s" if session in has_savepoint else "ROLLBACK"
        elif status == TransactionStatus.IDLE and chance < 0.75:
            has_savepoint.discard(session)
            yield session, "BEGIN"
        elif status == TransactionStatus.INTRANS and chance < 0.15:
            yield session, "ROLLBACK TO s" if session in has_savepoint else "SAVEPOINT s"
            has_savepoint.add(session)
        elif status == TransactionStatus.INTRANS and chance < 0.4:
            yield session, random.choice(["COMMIT", "COMMIT", "ROLLBACK"])
        else:
            yield session, random.choice(WORKLOADS[workload])(random, f"s{seed}")
    # The second pass commits a session that was waiting during the first.
    for session in [*SESSIONS, *SESSIONS]:
        if sessions.status(session) == TransactionStatus.INTRANS:
            yield session, "COMMIT"
