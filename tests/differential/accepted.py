"""The accepted differences from the extension's SQL path. In each, both results are right.

The rest of such a schedule is not compared, so each function requires the cause as well as the symptom. The manual has
the main differences in docs/locks.md and docs/reference-sql-edition.md.
"""

import json
import re

from difference import Difference
from sessions import DEPENDENCIES, WAITS


def moved_account(statement: str) -> str | None:
    match = re.search(r"(debit_once\(|consume_once\(.*', )(\d),", statement)
    return match and match[2]


def deletes_account_of(call: str, statement: str) -> bool:
    return f"DELETE FROM account WHERE account_id = {moved_account(call)}" in statement


def conflicts_with_foreign_key(call: str, statement: str) -> bool:
    return f"account_id = {moved_account(call)} FOR UPDATE" in statement or deletes_account_of(call, statement)


def message_ids(statement: str) -> set[str]:
    return set(re.findall(r"\b[a-z]\b", statement)) if "accept_message" in statement else set()


def stream(statement: str) -> str | None:
    match = re.search(r"accept_positions?\(('.*?', '.')", statement)
    return match and match[1]


def attempt_key(statement: str) -> str | None:
    match = re.search(r"without_times.* FROM \w+\(('.*?', '.*?', '.*?')", statement)
    return match and match[1]


def is_waiting_past_a_savepoint(it: Difference) -> bool:
    for waiter in it.waiting:
        holders = {step.session for step in it.other_steps(waiter) if step.statement == "SAVEPOINT s"}
        for step in it.steps_since_statement_of(waiter):
            has_failed = any(re.match("[0-9P]{5}", step.results.get(holder, "")) for holder in holders)
            if has_failed or (step.session in holders and step.statement == "ROLLBACK TO s"):
                return True
    return False


def lacks_foreign_key_lock(it: Difference) -> bool:
    """Direct access omits the foreign key's lock on the account only at READ COMMITTED."""
    return (it.implementation, it.level) == ("direct", "read committed")


def direct_access_fails_before_waiting(it: Difference) -> bool:
    """An insufficient debit or an overflowing credit fails at once. In SQL, the foreign key's check waits first."""
    is_locked = any(conflicts_with_foreign_key(it.statement, step.statement) for step in it.other_steps(it.session))
    if not (lacks_foreign_key_lock(it) and it.expected.startswith(WAITS) and is_locked):
        return False
    balance = json.loads(it.steps[-1].results[None]).get(moved_account(it.statement), 0)
    amount = int(it.statement.split()[-1].rstrip(")"))
    return (it.actual == "P0001" and amount > balance) or (it.actual == "22003" and balance + amount >= 2**63)


def direct_access_does_not_block_for_update(it: Difference) -> bool:
    """In SQL, a call holds the foreign key's lock while it waits for the account. That blocks FOR UPDATE and DELETE."""
    return (
        lacks_foreign_key_lock(it)
        and it.expected.startswith(WAITS)
        and any(conflicts_with_foreign_key(call, it.statement) for call in it.waiting.values())
    )


def direct_access_takes_one_table_lock(it: Difference) -> bool:
    """In SQL, the foreign key's check first locks account in ROW SHARE mode, which changes LOCK TABLE's turn."""
    return (
        lacks_foreign_key_lock(it)
        and it.statement.startswith("LOCK TABLE")
        and any(map(moved_account, it.waiting.values()))
    )


def direct_access_queues_for_the_account(it: Difference) -> bool:
    """A row's waiters queue for its tuple lock. In SQL, a call holds the foreign key's lock, so it skips that queue."""
    return (
        lacks_foreign_key_lock(it)
        and WAITS + "tuple" in (it.expected, it.actual)
        and any(map(moved_account, it.waiting.values()))
    )


def direct_access_finds_an_account_inserted_again(it: Difference) -> bool:
    """After waiting for a deletion, direct access looks for the account again. The foreign key's check does not."""
    others = "\n".join(step.statement for step in it.other_steps(it.session))
    is_replaced = deletes_account_of(it.statement, others) and f"VALUES ({moved_account(it.statement)}," in others
    return lacks_foreign_key_lock(it) and it.expected == "23503" and it.session in it.waiting and is_replaced


def direct_access_has_another_reason_for_40001(it: Difference) -> bool:
    """A debit or credit meets both a concurrent change and dependencies, and the paths check them in another order."""
    is_move = it.implementation == "direct" and bool(moved_account(it.statement))
    return is_move and {it.expected, it.actual} == {DEPENDENCIES, "40001"}


def direct_batch_locks_accounts_first(it: Difference) -> bool:
    """While it waits, a batch holds its lower accounts instead of its keys. That changes who waits, and who is next."""
    has_waited = it.session in it.waiting or it.session is None
    return lacks_foreign_key_lock(it) and has_waited and any("debit_batch" in call for call in it.waiting.values())


def direct_batch_is_awaited_past_a_savepoint(it: Difference) -> bool:
    """A subtransaction inserts the batch's keys. After it ends, PostgreSQL waits for the top transaction."""
    has_batch = any(re.search("(debit|run)_batch", step.statement) for step in it.steps)
    return lacks_foreign_key_lock(it) and has_batch and is_waiting_past_a_savepoint(it)


def sql_edition_batch_holds_lower_ids(it: Difference) -> bool:
    """With a timeout, only the extension's batch waits before it inserts."""
    if not (it.implementation == "sql_edition" and it.actual.startswith(WAITS) and it.timeout):
        return False
    return any(
        wanted < held
        for waiter, batch in it.waiting.items()
        if waiter != it.session
        for wanted in message_ids(batch) & message_ids(it.statement)
        for step in it.other_steps(waiter)
        for held in message_ids(batch) & message_ids(step.statement)
    )


def sql_edition_waits_past_a_savepoint(it: Difference) -> bool:
    """With a timeout, a subtransaction inserts the key. After it ends, PostgreSQL waits for the top transaction."""
    return it.implementation == "sql_edition" and bool(it.timeout) and is_waiting_past_a_savepoint(it)


def sql_edition_checks_the_account_first(it: Difference) -> bool:
    """A call for a missing account fails at once, even if another transaction holds the key or has locked the table."""
    is_deleted = any(deletes_account_of(it.statement, step.statement) for step in it.steps)
    return (
        (it.implementation, it.actual) == ("sql_edition", "23503")
        and (it.expected.startswith(WAITS) or it.expected == "40001")
        and (moved_account(it.statement) == "3" or is_deleted)
    )


def sql_edition_locks_the_table_first(it: Difference) -> bool:
    """With a timeout, only the extension waits for a debit's or credit's key before it locks the table account."""
    steps = [*it.transaction(it.session), *it.other_steps(it.session)]
    return (
        it.implementation == "sql_edition"
        and (WAITS + "relation" in (it.expected, it.actual) or it.actual == "40P01")
        and bool(it.timeout)
        and any("ACCESS EXCLUSIVE" in step.statement for step in steps)
        and any(moved_account(step.statement) and step.results[step.session].startswith(WAITS) for step in steps)
    )


def sql_edition_locks_a_duplicate_position(it: Difference) -> bool:
    """A call that has waited keeps the stream's row locked, even if its position has become a duplicate."""
    return (
        it.implementation == "sql_edition"
        and it.actual.startswith(WAITS)
        and bool(stream(it.statement))
        and any(
            stream(step.statement) == stream(it.statement) and step.results[step.session].startswith(WAITS)
            for step in it.other_steps(it.session)
        )
    )


def sql_edition_queues_for_an_attempt(it: Difference) -> bool:
    """The SQL edition waits by locking the record, so a second waiter queues. The extension waits without a lock."""
    return (
        it.implementation == "sql_edition"
        and (it.expected, it.actual) == (WAITS + "transactionid", WAITS + "tuple")
        and bool(attempt_key(it.statement))
    )


def sql_edition_locks_an_unchanged_attempt(it: Difference) -> bool:
    """A call keeps the record locked although it changes nothing: the attempt is unknown, or changed during a wait."""
    key = attempt_key(it.statement)
    calls = [step for step in it.other_steps(it.session) if key and attempt_key(step.statement) == key]
    return (
        it.implementation == "sql_edition"
        and it.actual.startswith(WAITS)
        and any(re.search(f'^{WAITS}|"unknown"', step.results[step.session]) for step in calls)
    )


def sql_edition_waits_to_check_its_snapshot(it: Difference) -> bool:
    """Above READ COMMITTED, a call with an old token or without a visible record waits for the key's writer."""
    key = attempt_key(it.statement)
    return (
        it.implementation == "sql_edition"
        and it.level != "read committed"
        and it.actual.startswith(WAITS)
        and bool(key)
        and "begin_attempt" not in it.statement
        and any(attempt_key(step.statement) == key for step in it.other_steps(it.session))
    )


def sql_edition_rejects_an_old_snapshot_first(it: Difference) -> bool:
    """If an attempt has changed since the snapshot, only the extension waits for its next writer before it fails."""
    key = attempt_key(it.statement)
    return (
        (it.implementation, it.actual) == ("sql_edition", "40001")
        and it.level != "read committed"
        and it.expected.startswith(WAITS)
        and any(key and attempt_key(step.statement) == key for step in it.other_steps(it.session))
    )


def sql_edition_has_other_dependencies(it: Difference) -> bool:
    """The SQL edition runs other statements, so SERIALIZABLE can cancel another transaction, or at another time."""
    return it.implementation == "sql_edition" and DEPENDENCIES in (it.expected, it.actual)


ACCEPTED = [
    direct_access_fails_before_waiting,
    direct_access_does_not_block_for_update,
    direct_access_takes_one_table_lock,
    direct_access_queues_for_the_account,
    direct_access_finds_an_account_inserted_again,
    direct_access_has_another_reason_for_40001,
    direct_batch_locks_accounts_first,
    direct_batch_is_awaited_past_a_savepoint,
    sql_edition_batch_holds_lower_ids,
    sql_edition_waits_past_a_savepoint,
    sql_edition_checks_the_account_first,
    sql_edition_locks_the_table_first,
    sql_edition_locks_a_duplicate_position,
    sql_edition_queues_for_an_attempt,
    sql_edition_locks_an_unchanged_attempt,
    sql_edition_waits_to_check_its_snapshot,
    sql_edition_rejects_an_old_snapshot_first,
    sql_edition_has_other_dependencies,
]
