"""Runs a schedule on one implementation, one statement at a time, and records which sessions finish or wait."""

import select
from collections.abc import Iterable
from typing import NamedTuple

import psycopg
from psycopg.pq import DiagnosticField, TransactionStatus

SESSIONS = range(3)
WAITS = "waits"
# The columns that do not depend on the time.
TABLES = {
    "request_result": "account_id, request_key, request, response",
    "processed_message": "subscriber, message_id, account_id, amount",
    "accepted_message": "subscriber, message_id, message",
    "idempotency_record": "scope, operation, request_key, state, request, response, http_status",
    "account": "account_id, balance",
}


class Step(NamedTuple):
    session: int | None
    """None for a final step that reads a table."""
    statement: str
    results: dict[int | None, str]
    """The rows, the SQLSTATE or WAITS of this session, and of a waiting one. None has the committed data."""


class Sessions:
    """The connections to an implementation's database. Unless they `can_wait`, every statement must end by itself."""

    def __init__(self, database: str, can_wait: bool) -> None:
        # A deadlock shows as two waiting sessions, because the choice of its victim would depend on timing.
        options = "-c deadlock_timeout=1h -c enable_seqscan=off -c log_min_messages=fatal"
        self.observer, *self.connections = (
            psycopg.connect(dbname=database, options=options, autocommit=True) for _ in range(len(SESSIONS) + 1)
        )
        self.pids = [connection.info.backend_pid for connection in self.connections]
        self.can_wait = can_wait
        self.waiting: list[int] = []
        self.tables = [table for table in TABLES if self.ask("SELECT to_regclass(%s)", table)]

    def ask(self, query: str, *parameters: object) -> object:
        return self.observer.execute(query, parameters).fetchone()[0]

    def status(self, session: int) -> TransactionStatus:
        return self.connections[session].info.transaction_status

    def run(self, schedule: Iterable[tuple[int, str]]) -> list[Step]:
        """Returns the steps, followed by the committed rows."""
        self.observer.execute("".join(f"DELETE FROM {table};" for table in self.tables))
        self.observer.execute("INSERT INTO account VALUES (1, 100), (2, 40)")
        steps = []
        for session, statement in schedule:
            # Two waiting sessions would race when they wake.
            if len(self.waiting) > 1 or session in self.waiting:
                break
            self.connections[session].pgconn.send_query(statement.encode())
            results = {active: self._result(active) for active in [session, *self.waiting]}
            self.waiting = [active for active, result in results.items() if result == WAITS]
            if self.waiting:
                results[None] = self.ask("SELECT jsonb_object_agg(account_id, balance)::text FROM account")
            steps.append(Step(session, statement, results))
        for table, columns in TABLES.items():
            query = f"SELECT ARRAY(SELECT ({columns})::text FROM {table} ORDER BY 1)"
            steps.append(Step(None, f"TABLE {table}", {None: str(self.ask(query) if table in self.tables else [])}))
        self._roll_back()
        return steps

    def _result(self, session: int) -> str:
        """Returns the statement's rows or SQLSTATE, or WAITS as soon as another of these sessions blocks it."""
        connection = self.connections[session].pgconn
        while connection.is_busy():
            if select.select([connection.socket], [], [], 0.001)[0]:
                connection.consume_input()
            elif self.can_wait and self.ask("SELECT pg_blocking_pids(%s) && %s::int[]", self.pids[session], self.pids):
                return WAITS
        (result,) = iter(connection.get_result, None)
        if sqlstate := result.error_field(DiagnosticField.SQLSTATE):
            return sqlstate.decode()
        values = [result.get_value(row, column) for row in range(result.ntuples) for column in range(result.nfields)]
        return b" ".join([result.command_status, *(value or b"null" for value in values)]).decode()

    def _roll_back(self) -> None:
        while self.waiting:
            session = self.waiting.pop()
            while self._result(session) == WAITS:
                self.ask("SELECT pg_cancel_backend(%s)", self.pids[session])
        for session in SESSIONS:
            # A late cancellation can fail the first ROLLBACK.
            while self.status(session) != TransactionStatus.IDLE:
                self.connections[session].pgconn.exec_(b"ROLLBACK")
