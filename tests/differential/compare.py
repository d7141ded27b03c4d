"""Compares implementations with the extension's SQL path, and exits at the first difference that is not accepted.

Usage: compare.py WORKLOAD TIMEOUT FIRST_SEED SCHEDULES IMPLEMENTATION...
Each implementation, and also sql_path, is a database of that name.
"""

import sys
from collections import Counter

from accepted import ACCEPTED, Difference
from schedules import draw
from sessions import WAITS, Sessions


def describe(difference: Difference) -> str:
    lines = [f"  {step.session}: {step.statement}  -- {step.results}" for step in difference.steps]
    return "\n".join([*lines, f"But {difference.implementation} ends with {difference.session}: {difference.actual}"])


def compare(workload: str, timeout: str, first_seed: str, schedules: str, *implementations: str) -> None:
    can_wait = timeout != "0"
    sql_path, others = Sessions("sql_path", can_wait), {name: Sessions(name, can_wait) for name in implementations}
    for sessions, access in (sql_path, "spi"), (others["direct"], "direct"):
        query = "SELECT array_agg(DISTINCT access) FROM idempotency_table_access() WHERE table_name = ANY (%s)"
        assert sessions.ask(query, sessions.tables) == [access]
    counts = Counter()
    for seed in range(int(first_seed), int(first_seed) + int(schedules)):
        expected = sql_path.run(draw(workload, seed, sql_path))
        schedule = [(step.session, step.statement) for step in expected if step.session is not None]
        counts.update(step.results[step.session].split()[0] for step in expected[: len(schedule)])
        for name, sessions in others.items():
            actual = sessions.run(schedule)
            if actual == expected:
                continue
            first = next(n for n, step in enumerate(expected) if step != actual[n])
            difference = Difference(name, timeout, expected[: first + 1], actual[first].results)
            exception = next((accepts.__name__ for accepts in ACCEPTED if accepts(difference)), None)
            if not exception:
                sys.exit(f"With SEED={seed}, the SQL path has these results by session:\n{describe(difference)}")
            counts[exception] += 1
    print(dict(counts))
    assert counts[WAITS if can_wait else "55P03"], "no calls collided"
    assert sum(counts[accepts.__name__] for accepts in ACCEPTED) < int(schedules) / 4, "too many schedules ended early"
    assert not any(result.startswith(("42", "XX")) for result in counts), "a statement failed in every implementation"


if __name__ == "__main__":
    compare(*sys.argv[1:])
