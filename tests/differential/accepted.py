"""The accepted differences from the extension's SQL path. In each, both results are right.

The rest of such a schedule is not compared, so each function requires the cause as well as the symptom. The manual has
the differences in docs/locks.md and docs/reference-sql-edition.md.
"""

import json
import re

from sessions import SESSIONS, WAITS, Step


class Difference:
    """The first result in which an implementation differs. It belongs to the last of the SQL path's `steps`."""

    def __init__(self, implementation: str, timeout: str, steps: list[Step], results: dict[int | None, str]) -> None:
        self.implementation, self.timeout, self.steps = implementation, timeout, steps
        self.session = next(session for session in results if results[session] != steps[-1].results[session])
        self.expected, self.actual = steps[-1].results[self.session], results[self.session]
        latest = {step.session: step.statement for step in steps}
        self.statement = latest.get(self.session, "")
        # Another session that was already waiting, and its statement.
        self.waiter = next((it for it in results if it not in (self.session, steps[-1].session, None)), None)
        self.waiting = latest.get(self.waiter, "")

    def transaction(self, session: int | None) -> list[str]:
        """The statements of a session's open transaction block, if any."""
        statements = []
        for step in self.steps:
            if step.session == session:
                is_boundary = step.statement in ("BEGIN", "COMMIT", "ROLLBACK")
                statements = [step.statement] if is_boundary else [*statements, step.statement]
        return statements if "BEGIN" in statements else []

    def other_transactions(self, session: int | None) -> list[str]:
        return [statement for other in SESSIONS if other != session for statement in self.transaction(other)]


def moved_account(statement: str) -> str | None:
    match = re.search(r"(debit_once\(|consume_once\(.*', )(\d),", statement)
    return match and match[2]


def locks_account_of(call: str, statement: str) -> bool:
    return statement.endswith(f"account_id = {moved_account(call)} FOR UPDATE")


def message_ids(statement: str) -> set[str]:
    return set(re.findall(r"\b[a-z]\b", statement)) if "accept_message" in statement else set()


def direct_access_refuses_despite_for_update(it: Difference) -> bool:
    """An insufficient debit or an overflowing credit fails at once. In SQL, the foreign key's check waits first."""
    is_locked = any(locks_account_of(it.statement, lock) for lock in it.other_transactions(it.session))
    if (it.implementation, it.expected) != ("direct", WAITS) or not is_locked:
        return False
    balance = json.loads(it.steps[-1].results[None])[moved_account(it.statement)]
    amount = int(it.statement.split()[-1].rstrip(")"))
    return (it.actual == "P0001" and amount > balance) or (it.actual == "22003" and balance + amount >= 2**63)


def direct_access_does_not_block_for_update(it: Difference) -> bool:
    """In SQL, a call holds the foreign key's lock while it waits for the account, so FOR UPDATE deadlocks with it."""
    return (
        it.implementation == "direct"
        and (it.expected, it.actual[:6]) == (WAITS, "SELECT")
        and locks_account_of(it.waiting, it.statement)
    )


def sql_edition_batch_holds_lower_ids(it: Difference) -> bool:
    """With a timeout, only the extension's batch waits before it inserts."""
    batch = message_ids(it.waiting)
    awaited = {held for call in it.other_transactions(it.waiter) for held in message_ids(call)} & batch
    return (
        (it.implementation, it.actual) == ("sql_edition", WAITS)
        and bool(it.timeout)
        and any(wanted < held for wanted in batch & message_ids(it.statement) for held in awaited)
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
    is_missing = "consume_once" in it.statement and moved_account(it.statement) == "3"
    return is_missing and (it.implementation, it.expected, it.actual) == ("sql_edition", WAITS, "23503")


ACCEPTED = [
    direct_access_refuses_despite_for_update,
    direct_access_does_not_block_for_update,
    sql_edition_batch_holds_lower_ids,
    sql_edition_waits_past_a_savepoint,
    sql_edition_checks_the_account_first,
]
