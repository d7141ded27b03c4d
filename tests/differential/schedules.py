"""Draws random schedules: a workload's statements, in transactions with savepoints and rollbacks."""

from collections.abc import Iterator

from psycopg.pq import TransactionStatus
from sessions import SESSIONS, Sessions
from workloads import WORKLOADS, Choices

LENGTH = 40


def draw_timeout(workload: str, seed: int) -> str:
    """Returns the schedule's wait_timeout. Consecutive seeds share it, because a change discards cached contracts."""
    # With a timeout of 0, the SQL edition waits for a millisecond. That looks like any other wait, so only workloads
    # that wait for nothing but keys have this timeout.
    timeouts = ["", "1 hour"] + ["0"] * (workload in ("accept_message", "accept_messages", "positions"))
    return timeouts[seed // 5 % len(timeouts)]


def draw(workload: str, seed: int, sessions: Sessions) -> Iterator[tuple[int, str]]:
    """Yields sessions and their statements. Each statement suits the current state of `sessions`."""
    random, has_savepoint = Choices(seed, sessions), set()
    # Transaction blocks cause waits and old snapshots. Without them, a key passes through more states.
    block_chance = random.choice([0.2, 0.75])
    for _ in range(LENGTH):
        if len(sessions.waiting) == len(SESSIONS):
            break
        session = random.choice([session for session in SESSIONS if session not in sessions.waiting])
        status, chance = sessions.status(session), random.random()
        if status == TransactionStatus.INERROR:
            yield session, "ROLLBACK TO s" if session in has_savepoint else "ROLLBACK"
        elif status == TransactionStatus.IDLE and chance < block_chance:
            has_savepoint.discard(session)
            yield session, "BEGIN"
        elif status == TransactionStatus.INTRANS and chance < 0.15:
            yield session, "ROLLBACK TO s" if session in has_savepoint else "SAVEPOINT s"
            has_savepoint.add(session)
        elif status == TransactionStatus.INTRANS and chance < 0.4:
            yield session, random.choice(["COMMIT", "COMMIT", "ROLLBACK"])
        else:
            yield session, random.choice(WORKLOADS[workload])(random)
    # Each commit can wake a session that then has to commit too.
    while unfinished := [it for it in SESSIONS if sessions.status(it) == TransactionStatus.INTRANS]:
        yield unfinished[0], "COMMIT"
