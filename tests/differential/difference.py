"""Finds the first result in which an implementation differs from the extension's SQL path, and its circumstances."""

from dataclasses import dataclass

from sessions import SESSIONS, WAITS, Step


@dataclass
class Difference:
    implementation: str
    level: str
    timeout: str
    steps: list[Step]
    """The SQL path's steps. The implementation has the same results in all but the last."""
    results: dict[int | None, str]
    """The implementation's results in the last step."""
    session: int | None
    """A session whose result differs, or None if the committed data differs."""

    def __post_init__(self) -> None:
        last = self.steps[-1].results
        self.expected, self.actual = last.get(self.session, ""), self.results[self.session]
        latest = {step.session: step.statement for step in self.steps}
        self.statement = latest.get(self.session, "")
        # The statements of the sessions that were waiting before the last step, or are waiting after it.
        self.waiting = {
            session: latest[session]
            for session in SESSIONS
            if session in last and (session != self.steps[-1].session or self._waits(session))
        }

    def _waits(self, session: int) -> bool:
        return any(results[session].startswith(WAITS) for results in (self.steps[-1].results, self.results))

    def transaction(self, session: int | None) -> list[Step]:
        """The steps of a session's transaction, unless it had ended before the last step."""
        steps, is_block = [], False
        for step in self.steps:
            if step.session == session:
                steps = [*steps, step] if is_block else [step]
                is_block = steps[0].statement == "BEGIN" and step.statement not in ("COMMIT", "ROLLBACK")
        return steps if is_block or session in self.steps[-1].results else []

    def steps_since_statement_of(self, session: int) -> list[Step]:
        return self.steps[max(n for n, step in enumerate(self.steps) if step.session == session) + 1 :]

    def other_steps(self, session: int | None) -> list[Step]:
        """The steps of the other sessions' transactions."""
        return [step for other in SESSIONS if other != session for step in self.transaction(other)]


def first_differences(
    implementation: str, level: str, timeout: str, expected: list[Step], actual: list[Step]
) -> list[Difference]:
    """Returns the differences in the first step that has any. One of them can cause the others."""
    for number, step in enumerate(expected):
        results = actual[number].results
        if sessions := [session for session in results if results[session] != step.results.get(session)]:
            return [Difference(implementation, level, timeout, expected[: number + 1], results, it) for it in sessions]
    return []
