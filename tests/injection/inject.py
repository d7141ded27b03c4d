"""Raises an error at every place of every call, one by one: tests/injection/run tells how.

For each place: the error is the injected one; the connection lives; no lock is left; and the same call, made again,
answers and stores what it does where nothing has failed.
"""

import argparse
import re
import sys
import time
from collections import Counter
from concurrent.futures import ProcessPoolExecutor

from calls import MESSAGES_OWN, TEMPLATE, Call, all_calls
from psycopg import pq

# What differs from run to run: times, and random identifiers.
CHANGING = r"\d{4}-\d\d-\d\d [0-9:.]+\+00|\d\d:\d\d:\d\d(\.\d+)?|[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}"

STATE = f"""
CREATE FUNCTION injected_state() RETURNS text LANGUAGE plpgsql AS $f$
DECLARE
    of_one text;
    whole text := '';
    name regclass;
BEGIN
    FOR name IN SELECT oid FROM pg_class
                 WHERE relkind = 'r' AND relnamespace = 'public'::regnamespace ORDER BY relname
    LOOP
        EXECUTE format($q$SELECT string_agg(row, ',' ORDER BY row)
                            FROM (SELECT regexp_replace(t::text, '{CHANGING}', '~', 'g') AS row
                                    FROM %s AS t) AS rows$q$, name) INTO of_one;
        whole := whole || name || ': ' || coalesce(of_one, '') || E'\\n';
    END LOOP;
    RETURN whole;
END $f$;
"""
LOCKS = """SELECT string_agg(concat_ws(' ', locktype, relation::regclass, mode), ',' ORDER BY locktype, relation, mode)
    FROM pg_locks WHERE pid = pg_backend_pid() AND locktype NOT IN ('transactionid', 'virtualxid')"""
FAR = 1_000_000_000


class Answer:
    def __init__(self, result: pq.abc.PGresult):
        self.sqlstate = (result.error_field(pq.DiagnosticField.SQLSTATE) or b"").decode()
        self.message = (result.error_message or b"").decode().strip()
        self.is_error = result.status == pq.ExecStatus.FATAL_ERROR
        rows = range(result.ntuples), range(result.nfields)
        text = [[(result.get_value(row, column) or b"").decode() for column in rows[1]] for row in rows[0]]
        self.rows = re.sub(CHANGING, "~", str(text))
        self.value = text[0][0] if text and text[0] else ""

    @property
    def place(self) -> str | None:
        """Where it was injected, if it was."""
        found = re.search("injected fault: (.*)", self.message)
        return found and found[1]

    def __str__(self) -> str:
        return f"{self.sqlstate} {self.message}" if self.is_error else self.rows


class Session:
    def __init__(self, database: str):
        for _ in range(100):
            self.connection = pq.PGconn.connect(f"dbname={database}".encode())
            if self.connection.status == pq.ConnStatus.OK:
                return
            # Another call may have crashed the server, which recovers.
            time.sleep(0.2)
        raise ConnectionError(self.connection.error_message.decode())

    def ask(self, sql: str) -> Answer:
        answer = Answer(self.connection.exec_(sql.encode()))
        if self.connection.status != pq.ConnStatus.OK:
            raise ConnectionError(f"the connection is lost: {answer}")
        return answer

    def do(self, sql: str) -> Answer:
        answer = self.ask(sql)
        if answer.is_error:
            raise AssertionError(f"{sql}: {answer}")
        return answer

    def left(self) -> int:
        """How many places were still to be passed; 0 where the error was raised."""
        answer = self.ask("SHOW debug_fault_at")
        # Either may meet the fault itself, which disarms it too.
        self.ask("SET debug_fault_at = 0")
        return 1 if answer.is_error else int(answer.value)

    def close(self) -> None:
        self.connection.finish()


class Trial:
    """One call in one database."""

    def __init__(self, call: Call, database: str):
        self.call = call
        self.database = database
        self.places = Counter()
        self.faults = []
        self.n = 0
        self.reference = self.state = ""

    def session(self) -> Session:
        session = Session(self.database)
        # PostgreSQL cannot load PL/pgSQL again after an error interrupts its initialization.
        session.do("LOAD 'plpgsql'")
        session.do(f"SET debug_fault_code = '{self.call.code}'; {self.call.setting}")
        return session

    def tell(self, n: int, how: str, what: str) -> None:
        self.faults.append(f"{self.database} {self.call.name}, {how}, place {n}: {what}")

    def call_as_ever(self, session: Session, query: str) -> tuple[str, str]:
        """What it answers and leaves where nothing fails. To be rolled back."""
        session.do("SAVEPOINT again")
        answer = session.ask(query)
        if answer.is_error:
            session.do("ROLLBACK TO again")
        return str(answer), session.do("SELECT injected_state()").value

    def check_again(self, session: Session, query: str, n: int, how: str, what: str) -> None:
        answer, state = self.call_as_ever(session, query)
        if answer != self.reference:
            self.tell(n, how, f"after {what} the call answers {answer}, not {self.reference}")
        if state != self.state:
            self.tell(n, how, f"after {what} the call leaves\n{state}not\n{self.state}")

    def inject(self, session: Session, query: str, n: int, how: str) -> tuple[bool, bool, str]:
        """Whether the call was reached, whether it has met its fault, and what came of that."""
        self.n = n
        armed = session.ask(f"SET debug_fault_at = {n}")
        if armed.is_error:
            if not armed.place:
                self.tell(n, how, f"SET answers {armed}")
            return False, True, ""
        answer = session.ask(query)
        if answer.place and answer.sqlstate == self.call.code:
            self.places[answer.place] += 1
            return True, True, answer.message
        if session.left() > 0:
            if str(answer) != self.reference and how not in ("loading", "preparing"):
                self.tell(n, how, f"without a fault: {answer}")
            return True, False, ""
        if str(answer) == self.reference and self.call.code != MESSAGES_OWN:
            # A call goes on without its counters.
            self.places["done without"] += 1
            return True, True, "a fault that did no harm"
        return True, True, f"swallowed: {answer}"

    def in_savepoint(self, session: Session, query: str, n: int) -> bool:
        """Whether the n-th place was there."""
        how = "in a savepoint"
        session.do("BEGIN")
        before = session.do(LOCKS).value
        session.do("SAVEPOINT one")
        reached, met, what = self.inject(session, query, n, how)
        if reached and met and what.startswith("swallowed"):
            if self.call.code != MESSAGES_OWN:
                self.tell(n, how, what)
            self.is_redelivered(session, query, n, what)
        session.do("ROLLBACK TO one")
        after = session.do(LOCKS).value
        if after != before:
            self.tell(n, how, f"after {what} locks are left: {after}, not {before}")
        if reached and met:
            self.check_again(session, query, n, how, what)
            session.do("ROLLBACK TO one")
        # An unfinished reservation that was rolled back must not keep the transaction from committing.
        session.do("COMMIT")
        return met

    def is_redelivered(self, session: Session, query: str, n: int, what: str) -> None:
        """A batch tries what has failed once more, or reports the message, which the next delivery applies."""
        self.places["settled within a batch"] += 1
        session.do(query)
        state = session.do("SELECT injected_state()").value
        if state != self.state:
            self.tell(n, "in a savepoint", f"{what}; then the call leaves\n{state}not\n{self.state}")

    def alone(self, session: Session, query: str, n: int) -> bool:
        how = "alone"
        reached, met, what = self.inject(session, query, n, how)
        if not met:
            return False
        if what.startswith("swallowed"):
            self.tell(n, how, what)
            return False
        session.do("BEGIN")
        if reached:
            self.check_again(session, query, n, how, what)
        session.do("ROLLBACK")
        return True

    def count(self, session: Session, query: str) -> int:
        """How many places the call passes. It is rolled back."""
        session.do(f"SET debug_fault_at = {FAR}")
        session.do("BEGIN")
        session.ask(query)
        session.do("ROLLBACK")
        return FAR - session.left()

    def warm(self, most: int) -> None:
        """Every place, in a session that has made the call before; evenly spread ones where there are too many."""
        session = self.session()
        session.do(f"PREPARE call AS SELECT {self.call.query}")
        # As often as the server wants before it keeps a plan.
        for _ in range(7):
            session.do("BEGIN")
            self.reference, self.state = self.call_as_ever(session, "EXECUTE call")
            session.do("ROLLBACK")
        step = 1 + self.count(session, "EXECUTE call") // min(most, self.call.most)
        n = 1
        while self.in_savepoint(session, "EXECUTE call", n):
            n += step
        # What a batch reports as a verdict would be committed.
        if self.call.code != MESSAGES_OWN:
            n = 1
            while self.alone(session, "EXECUTE call", n):
                n += step
        session.close()

    def fresh(self, samples: int) -> None:
        """Some places, each in the first call of a session, which has everything to look up."""
        query = f"SELECT {self.call.query}"
        session = self.session()
        count = self.count(session, query)
        session.close()
        for sample in range(samples):
            n = 1 + count * sample // samples
            session = self.session()
            if sample % 2 and self.call.code != MESSAGES_OWN:
                # Without them the call would succeed, and commit.
                session.do("SET idempotency.track_counts = off")
                self.alone(session, query, n)
            else:
                self.in_savepoint(session, query, n)
            session.close()

    def loading(self) -> None:
        """Every place of loading the library, which the next call does again."""
        n, is_there = 1, True
        while is_there:
            session = self.session()
            reached, is_there, what = self.inject(session, "LOAD 'idempotency'", n, "loading")
            session.do("BEGIN")
            if reached and is_there:
                self.check_again(session, f"SELECT {self.call.query}", n, "loading", what)
            session.close()
            n += 1

    def preparing(self) -> None:
        """Every place of PREPARE TRANSACTION after the call."""
        session = self.session()
        query = f"SELECT {self.call.query}"
        n, is_there = 1, True
        while is_there:
            session.do("BEGIN")
            session.do(query)
            reached, is_there, what = self.inject(session, "PREPARE TRANSACTION 'injected'", n, "preparing")
            # Where SET has met the fault.
            session.do("ROLLBACK")
            if is_there:
                session.do("BEGIN")
                self.check_again(session, query, n, "preparing", what)
                session.do("ROLLBACK")
            # Up to 1500, most of them in planning what is noted of a prepared transaction.
            n += 1 + n // 50
        session.do("ROLLBACK PREPARED 'injected'")
        session.close()

    def run(self, samples: int, most: int) -> None:
        try:
            self.prepare()
            if self.call.name == "debit_once":
                self.loading()
            if self.call.name in ("debit_once", "run_once", "begin_attempt"):
                self.preparing()
            self.fresh(samples)
            self.warm(most)
        except (AssertionError, ConnectionError) as error:
            self.tell(self.n, "given up", str(error))

    def prepare(self) -> None:
        session = Session(self.database)
        # A transaction each: an attempt is begun in another one than it ends in.
        for statement in self.call.before.split(";"):
            session.do(statement)
        session.close()
        if self.call.holder:
            self.holder = Session(self.database)
            self.holder.do(f"BEGIN; SELECT {self.call.holder}")
        session = self.session()
        session.do("BEGIN")
        self.reference, self.state = self.call_as_ever(session, f"SELECT {self.call.query}")
        session.do("ROLLBACK")
        session.close()


def try_call(job: tuple[int, Call, str, int, int]) -> tuple[Call, str, Counter, list[str], float]:
    number, call, path, samples, most = job
    started = time.monotonic()
    database = f"{path}_{number}"
    maker = Session("postgres")
    maker.do(f"CREATE DATABASE {database} TEMPLATE injected STRATEGY file_copy")
    maker.do(f"ALTER DATABASE {database} SET idempotency.table_access = '{path}'")
    trial = Trial(call, database)
    trial.run(samples, most)
    maker.ask(f"DROP DATABASE {database} WITH (FORCE)")
    maker.close()
    return call, path, trial.places, trial.faults, time.monotonic() - started


def make_template(calls: list[Call]) -> list[str]:
    """Answers the functions that no call names."""
    maker = Session("postgres")
    maker.do("CREATE DATABASE injected TEMPLATE template0")
    session = Session("injected")
    session.do("CREATE EXTENSION idempotency SCHEMA public")
    session.do(TEMPLATE)
    session.do(STATE)
    names = session.do(
        """SELECT string_agg(DISTINCT proname, ' ') FROM pg_proc JOIN pg_depend ON objid = pg_proc.oid AND deptype = 'e'
            WHERE refobjid = (SELECT oid FROM pg_extension WHERE extname = 'idempotency') AND prokind = 'f'
              AND prorettype <> 'trigger'::regtype AND obj_description(pg_proc.oid) NOT LIKE 'Internal: %'"""
    ).value.split()
    session.close()
    maker.close()
    return [name for name in names if not any(f"{name}(" in call.query for call in calls)]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--only", default="", help="calls whose name matches")
    parser.add_argument("--samples", type=int, default=40, help="places of a session's first call")
    parser.add_argument("--most", type=int, default=700, help="places of a later call")
    parser.add_argument("--jobs", type=int, default=2)
    options = parser.parse_args()
    missing = make_template(all_calls())
    calls = [call for call in all_calls() if re.search(options.only, call.name)]
    jobs = [(n, call, path, options.samples, options.most) for n, call in enumerate(calls) for path in ("auto", "spi")]
    places, faults = Counter(), [f"no call of {name}" for name in missing]
    with ProcessPoolExecutor(options.jobs) as pool:
        for call, path, met, found, took in pool.map(try_call, jobs):
            print(f"  {call.name:42} {path:5} {met.total():7} faults {took:6.1f} s  {len(found) or ''}", flush=True)
            for fault in found[:3]:
                print(fault, flush=True)
            places += met
            faults += found
    for place, count in places.most_common():
        print(f"{count:9}  {place}")
    print(f"{places.total()} faults injected, {len(faults)} findings")
    for fault in faults:
        print(fault)
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
