"""The accepted differences from the extension's SQL path. In each, both results are right.

The rest of such a schedule is not compared, so each function requires the cause as well as the symptom. The manual has
the differences in docs/locks.md and docs/reference-sql-edition.md.
"""

import re

from sessions import WAITS, Step


class Difference:
    """The first result in which an implementation differs. It belongs to the last of the SQL path's `steps`."""

    def __init__(self, implementation: str, timeout: str, steps: list[Step], results: dict[int | None, str]) -> None:
        self.implementation, self.timeout, self.steps = implementation, timeout, steps
        self.session = next(session for session in results if results[session] != steps[-1].results[session])
        self.expected, self.actual = steps[-1].results[self.session], results[self.session]
        self.statement = self.transaction(self.session)[-1]
        self.others = {step.session for step in steps} - {self.session}
        # The statement of another session that was already waiting.
        self.waiting = "".join(self.transaction(it)[-1] for it in set(results) - {self.session, steps[-1].session})

    def transaction(self, session: int | None) -> list[str]:
        """The statements of a session since its last BEGIN, COMMIT or ROLLBACK, inclusive."""
        statements = []
        for step in self.steps:
            if step.session == session:
                is_boundary = step.statement in ("BEGIN", "COMMIT", "ROLLBACK")
                statements = [step.statement] if is_boundary else [*statements, step.statement]
        return statements


def moved_account(statement: str) -> str | None:
    match = re.search(r"(debit_once\(|consume_once\(.*', )(\d),", statement)
    return match and match[2]


def locks_account_of(call: str, statement: str) -> bool:
    return statement.endswith(f"account_id = {moved_account(call)} FOR UPDATE")


def message_ids(statement: str) -> set[str]:
    return set(re.findall(r"\b[a-z]\b", statement)) if "accept_message" in statement else set()


def direct_access_refuses_despite_for_update(it: Difference) -> bool:
    """An insufficient debit or an overflowing credit fails at once. In SQL, the foreign key's check waits first."""
    return (
        it.implementation == "direct"
        and (it.expected, it.actual) in [(WAITS, "P0001"), (WAITS, "22003")]
        and any(locks_account_of(it.statement, lock) for other in it.others for lock in it.transaction(other))
    )


def direct_access_does_not_block_for_update(it: Difference) -> bool:
    """In SQL, a call holds the foreign key's lock while it waits for the account, so FOR UPDATE deadlocks with it."""
    return (
        it.implementation == "direct"
        and (it.expected, it.actual[:6]) == (WAITS, "SELECT")
        and locks_account_of(it.waiting, it.statement)
    )


def sql_edition_batch_holds_lower_ids(it: Difference) -> bool:
    """With a timeout, only the extension's batch waits before it inserts."""
    return (
        (it.implementation, it.actual) == ("sql_edition", WAITS)
        and bool(it.timeout)
        and any(shared < max(message_ids(it.waiting)) for shared in message_ids(it.waiting) & message_ids(it.statement))
    )


def sql_edition_waits_past_a_savepoint(it: Difference) -> bool:
    """With a timeout, a subtransaction inserts the key. After it ends, PostgreSQL waits for the top transaction."""
    holder = it.steps[-1]
    has_rolled_back = holder.statement == "ROLLBACK TO s" or re.fullmatch("[0-9P]{5}", holder.results[holder.session])
    return (
        (it.implementation, it.actual) == ("sql_edition", WAITS)
        and bool(it.timeout and has_rolled_back)
        and holder.session != it.session
        and "SAVEPOINT s" in it.transaction(holder.session)
    )


def sql_edition_checks_the_account_first(it: Difference) -> bool:
    """A credit to a missing account fails at once, even if another transaction holds the message ID."""
    is_missing = moved_account(it.statement) == "3"
    return is_missing and (it.implementation, it.expected, it.actual) == ("sql_edition", WAITS, "23503")


ACCEPTED = [
    direct_access_refuses_despite_for_update,
    direct_access_does_not_block_for_update,
    sql_edition_batch_holds_lower_ids,
    sql_edition_waits_past_a_savepoint,
    sql_edition_checks_the_account_first,
]
