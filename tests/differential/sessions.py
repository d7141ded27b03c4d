"""Runs a schedule on one implementation, one statement at a time, and records which sessions finish or wait.

Only one backend runs at a time: a waiting backend is suspended, and resumed after its lock has been granted. Otherwise,
waiters would race with each other, and with a transaction that has released its row locks but not its predicate locks.
"""

import os
import select
import signal
from collections.abc import Iterable
from typing import NamedTuple

import psycopg
from psycopg.pq import DiagnosticField, TransactionStatus
from psycopg.pq.abc import PGconn

SESSIONS = range(4)
# A result that starts with WAITS continues with the lock's type in pg_locks.
WAITS = "waits for "
# The 40001 that only SERIALIZABLE raises, for read/write dependencies among transactions.
DEPENDENCIES = "40001 dependencies"
# The columns that do not depend on the time.
COLUMNS = {
    "request_result": "account_id, request_key, request, response",
    "processed_message": "subscriber, message_id, account_id, amount",
    "accepted_message": "subscriber, message_id, message",
    "accepted_position": "subscriber, stream, position",
    "idempotency_record": """scope, operation, request_key, state, request, response, http_status, attempt, token,
        isfinite(lease_until), lease_until > now(), recovery_point, recovery_data, provider_key""",
    "idempotency_attempt_history": "scope, operation, request_key, attempt, event, token, note",
}
TABLES = [*COLUMNS, "account"]
# Reads the table account without waiting for a session that has locked it.
BALANCES = """CREATE FUNCTION pg_temp.balances() RETURNS text LANGUAGE plpgsql AS $$
BEGIN
    LOCK TABLE account IN ACCESS SHARE MODE NOWAIT;
    RETURN (SELECT COALESCE(jsonb_object_agg(account_id, balance), '{}') FROM account);
EXCEPTION WHEN lock_not_available THEN
    RETURN 'locked';
END $$"""


class Step(NamedTuple):
    session: int | None
    """None for a final step that reads a table."""
    statement: str
    results: dict[int | None, str]
    """The rows, SQLSTATE or wait of this session, and of each one that was waiting. None has the committed data."""


def read_result(connection: PGconn) -> str:
    """Returns the rows or the SQLSTATE of the last statement that was sent."""
    *_, result = iter(connection.get_result, None)
    if result.error_field(DiagnosticField.SOURCE_FILE) == b"predicate.c":
        return DEPENDENCIES
    if sqlstate := result.error_field(DiagnosticField.SQLSTATE):
        return sqlstate.decode()
    values = [result.get_value(row, column) for row in range(result.ntuples) for column in range(result.nfields)]
    return b" ".join([result.command_status, *(value or b"null" for value in values)]).decode()


class Sessions:
    """The connections to an implementation's database."""

    def __init__(self, database: str, level: str) -> None:
        # A deadlock shows as sessions that keep waiting, because the choice of its victim would depend on timing.
        options = "-c deadlock_timeout=1h -c enable_seqscan=off -c jit=off -c log_min_messages=fatal"
        self.observer, *self.connections = (
            psycopg.connect(dbname=database, options=options, autocommit=True) for _ in range(len(SESSIONS) + 1)
        )
        for connection in self.connections:
            connection.execute(f"SET default_transaction_isolation = '{level}'")
        self.observer.execute(f"SET plan_cache_mode = force_generic_plan; {BALANCES}")
        self.timeout = None
        self.is_extension = self.ask("SELECT EXISTS (SELECT FROM pg_extension WHERE extname = 'idempotency')")
        self.pids = [connection.info.backend_pid for connection in self.connections]
        # The result so far of each waiting session, in the order in which their statements were sent.
        self.waiting: dict[int, str] = {}
        self.tables = [table for table in TABLES if self.ask("SELECT to_regclass(%s)", table)]

    def ask(self, query: str, *parameters: object) -> object:
        return self.observer.execute(query, parameters).fetchone()[0]

    def status(self, session: int) -> TransactionStatus:
        return self.connections[session].info.transaction_status

    def run(self, timeout: str, schedule: Iterable[tuple[int, str]]) -> list[Step]:
        """Returns the steps, followed by the committed rows. With a timeout of 0, no statement counts as waiting."""
        self._reset(timeout)
        steps = []
        try:
            for session, statement in schedule:
                if session in self.waiting:
                    break
                steps.append(Step(session, statement, self._execute(session, statement)))
            return steps + [Step(None, f"TABLE {table}", {None: self._committed(table)}) for table in TABLES]
        finally:
            self._roll_back()

    def _reset(self, timeout: str) -> None:
        if timeout != self.timeout and self.ask("SELECT to_regproc('set_timeout')"):
            self.ask("SELECT set_timeout(%s)", timeout)
        self.timeout = timeout
        # The dead rows of earlier schedules would affect predicate locks, the order of scans, and fast paths.
        query = "SELECT string_agg(it, ',') FROM unnest(%s::text[]) AS it WHERE pg_relation_size(it) > 0"
        self.observer.execute(f"TRUNCATE {self.ask(query, self.tables) or 'account'} CASCADE")
        self.observer.execute("INSERT INTO account VALUES (1, 100), (2, 40)")
        # Caches the tables' definitions. A call that has to read them waits for a locked table earlier than usual.
        for connection in self.connections if self.is_extension else []:
            connection.pgconn.exec_(b"SELECT FROM idempotency_table_access()")

    def _execute(self, session: int, statement: str) -> dict[int | None, str]:
        self.connections[session].pgconn.send_query(statement.encode())
        results = {session: self._result(session)}
        while woken := self._woken():
            os.kill(self.pids[woken[0]], signal.SIGCONT)
            results[woken[0]] = self._result(woken[0])
        if self.waiting:
            results |= self.waiting
            results[None] = self._committed("account")
        return results

    def _result(self, session: int) -> str:
        """Returns the statement's result, or suspends the session as soon as it waits for a lock."""
        connection, pause = self.connections[session].pgconn, 0.001
        while connection.is_busy():
            pause = min(pause * 2, 0.05)
            if select.select([connection.socket], [], [], pause)[0]:
                connection.consume_input()
            elif self.timeout != "0" and (lock := self._awaited_locks().get(session)):
                os.kill(self.pids[session], signal.SIGSTOP)
                self.waiting[session] = WAITS + lock
                return self.waiting[session]
        self.waiting.pop(session, None)
        return read_result(connection)

    def _awaited_locks(self) -> dict[int, str]:
        locks = self.observer.execute("SELECT pid, locktype FROM pg_locks WHERE NOT granted")
        return {self.pids.index(pid): lock for pid, lock in locks if pid in self.pids}

    def _woken(self) -> list[int]:
        blocked = self._awaited_locks() if self.waiting else {}
        return [session for session in self.waiting if session not in blocked]

    def _committed(self, table: str) -> str:
        if table == "account":
            return self.ask("SELECT pg_temp.balances()")
        query = f"SELECT ARRAY(SELECT ({COLUMNS[table]})::text FROM {table} ORDER BY 1)::text"
        return self.ask(query) if table in self.tables else "{}"

    def _roll_back(self) -> None:
        while self.waiting:
            session, _ = self.waiting.popitem()
            # The backend handles the cancellation first, even if its lock has been granted.
            os.kill(self.pids[session], signal.SIGINT)
            os.kill(self.pids[session], signal.SIGCONT)
            read_result(self.connections[session].pgconn)
        for session in SESSIONS:
            if self.status(session) != TransactionStatus.IDLE:
                self.connections[session].pgconn.exec_(b"ROLLBACK")
