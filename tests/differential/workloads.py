"""The statements of each workload. A workload has few keys, so that its calls collide."""

from random import Random

from sessions import Sessions

MESSAGE_IDS = "abcdefgh"


class Choices(Random):
    """The random choices of one schedule. Some depend on the committed data of `sessions`."""

    def __init__(self, seed: int, sessions: Sessions) -> None:
        super().__init__(seed)
        self.sessions = sessions
        self.tokens = [f"{0:032}"]
        # contracts.sql describes these operations.
        self.attempt_operation = self.choice(["a:v1", "repeatable:v1", "unreconciled:v1"])

    def usually(self, usual: object, *others: object) -> object:
        return usual if self.random() < 0.9 else self.choice(others)

    def weighted(self, weights: dict[str, int]) -> str:
        return self.choices(list(weights), list(weights.values()))[0]

    def account(self) -> int:
        return self.choice([1, 1, 2])


def array(elements: list) -> str:
    return f"'{{{','.join(map(str, elements))}}}'"


def debit(it: Choices) -> str:
    key, account = it.randrange(6), it.usually(it.account(), 3)
    return f"SELECT debit_once({account}, '{key}', {it.usually([2, 5, 10, 30, 60, 70][key], 0, 1, 200)})"


def debit_batch(it: Choices) -> str:
    keys = it.choices(range(6), k=it.choice([1, 3, 4]))
    accounts = [it.usually(it.account(), 3) for _ in keys]
    amounts = [it.usually([2, 5, 10, 30, 60, 70][key], 0, 1, 200) for key in keys]
    return f"SELECT * FROM debit_batch({array(accounts)}, {array(keys)}, {array(amounts)})"


def credit(it: Choices) -> str:
    key = it.randrange(4)
    # The last amount overflows unless the balance is below 30.
    account, amount = it.usually(key % 2 + 1, 1, 3), it.usually([5, 20, 50, 2**63 - 30][key], 0, 1)
    return f"SELECT consume_once('s1', '{key:032}', {account}, {amount})"


def message(it: Choices) -> str:
    return f"SELECT accept_message('s1', '{it.choice(MESSAGE_IDS)}', '{it.usually(1, 2)}')"


def batch(it: Choices) -> str:
    ids = it.choices(MESSAGE_IDS, k=it.choice([1, 1, 3, 4]))
    messages = ",".join(str(it.usually(1, 2)) for _ in ids)
    return f"SELECT verdict FROM accept_messages('s1', '{{{','.join(ids)}}}', '{{{messages}}}')"


def position(it: Choices) -> str:
    stream = f"'{it.usually('s1', 's2')}', '{it.choice('xxy')}'"
    # Positions are drawn near the committed one, because most others would be duplicates.
    reached = it.sessions.ask(f"SELECT COALESCE(find_position({stream}), 0)")
    positions = [str(it.usually(reached + it.randrange(-1, 5), -1, "NULL")) for _ in range(it.randint(1, 4))]
    calls = {
        f"SELECT accept_position({stream}, {positions[0]})": 3,
        f"SELECT * FROM accept_positions({stream}, '{{{','.join(positions)}}}')": 3,
        f"SELECT find_position({stream})": 1,
    }
    return it.weighted(calls)


def request(it: Choices) -> str:
    number, scope, operation = it.randrange(4), it.usually("s1", "s2"), it.usually("a:v1", "b:v1")
    key, body = f"'{scope}', '{operation}', '{number}'", [number % 2 + 1, it.usually([5, 30, 60, 70][number], 1)]
    calls = {
        f"run_once({key}, '{body}', 'withdraw(jsonb)')": 6,
        f"reserve_and_complete({key}, '{body}')": 2,
        f"find_request({key})": 1,
        f"abandon_request({key})": 1,
    }
    return f"SELECT state, replayed, response, http_status FROM {it.weighted(calls)}"


def request_batch(it: Choices) -> str:
    keys = it.choices(range(4), k=it.choice([1, 2, 4]))
    scopes = [it.usually("s1", "s2", "NULL") for _ in keys]
    bodies = [f'"{[key % 2 + 1, it.usually([5, 30, 60, 70][key], 1)]}"' for key in keys]
    arguments = f"{array(scopes)}, 'a:v1', {array(keys)}, {array(bodies)}"
    return f"SELECT * FROM run_batch({arguments}, 'withdraw_all(text[], text[], jsonb[])')"


def attempt(it: Choices) -> str:
    """Prefers the first unfinished key and the calls that suit its state, so that attempts reach several runs."""
    query = """SELECT ARRAY[n::text, replace(token::text, '-', ''), state] FROM generate_series(0, 99) AS n
                 LEFT JOIN idempotency_record ON (scope, operation, request_key) = ('s1', %s, n::text)
                WHERE completed_at IS NULL ORDER BY n LIMIT 1"""
    number, token, state = it.sessions.ask(query, it.attempt_operation)
    key = f"'s1', '{it.attempt_operation}', '{it.usually(number, int(number) - 1, int(number) + 1)}'"
    run = f"{key}, '{it.usually(token or it.tokens[-1], *it.tokens)}'"
    # A lease either outlasts the schedule or has expired by the next statement.
    lease, new_token = it.choice(["'1 hour'", "'1 hour'", "'1 microsecond'"]), f"{len(it.tokens):032}"
    begin = f"begin_attempt({key}, '{it.usually(1, 2)}', {lease}, '{it.usually(new_token, *it.tokens)}')"
    verdict = it.choice(["'retry', 'n'", "'retry', 'n'", "'abandoned', 'n'", "'completed', 'n', '1'"])
    worker_calls = {
        f"checkpoint_attempt({run}, 'p{it.randrange(2)}', {it.choice(['NULL', 'NULL', 'to_jsonb(1)'])}, {lease})": 6,
        f"release_attempt({run})": 6,
        f"renew_attempt({run}, {lease})": 1,
        f"complete_attempt({run}, '{it.usually(1, 2)}')": 2,
        f"refuse_attempt({run}, '1')": 1,
        f"retry_attempt({run})": 1,
        f"fail_attempt({run})": 1,
        f"mark_attempt_unknown({run})": 1,
        f"attempt_may_have_acted({run})": 1,
    }
    other_calls = {
        begin: 4 if state else 20,
        f"abandon_request({key})": 4,
        f"reconcile_attempt({key}, {verdict})": 2,
        f"find_attempt({key})": 1,
    }
    call = it.weighted(worker_calls if it.random() < (0.7 if token else 0.1) else other_calls)
    if call == begin:
        it.tokens.append(new_token)
    return f"SELECT without_times(to_jsonb(result)) FROM {call} AS result"


def plain_sql(it: Choices) -> str:
    where = f"WHERE account_id = {it.account()}"
    lock = it.choice(["", "FOR UPDATE", "FOR UPDATE", "FOR NO KEY UPDATE", "FOR SHARE", "FOR KEY SHARE"])
    update = f"UPDATE account SET balance = {it.choice(['0', 'balance + 50'])} {where}"
    statements = {
        f"SELECT balance FROM account {where} {lock}": 12,
        update: 4,
        # As an ORM does. Unlike a plain UPDATE, this conflicts with the foreign key's lock.
        f"SELECT FROM account {where} FOR UPDATE; {update}": 3,
        # At SERIALIZABLE, these reads conflict with every debit.
        "SELECT sum(balance) FROM account": 1,
        "SELECT count(*) FROM request_result": 1,
    }
    return it.weighted(statements)


def table_lock(it: Choices) -> str:
    # Outside a transaction block, LOCK TABLE is allowed only in a string of several statements.
    return f"LOCK TABLE account IN {it.choice(['SHARE', 'EXCLUSIVE', 'ACCESS EXCLUSIVE'])} MODE; SELECT"


def account_change(it: Choices) -> str:
    account = it.usually(it.account(), 3)
    delete, records, credits = (
        f"DELETE FROM {table} WHERE account_id = {account}"
        for table in ("account", "request_result", "processed_message")
    )
    insert = f"INSERT INTO account VALUES ({account}, {it.choice([10, 100])}) ON CONFLICT DO NOTHING"
    statements = {
        delete: 1,
        f"{records}; {credits}; {delete}": 2,
        f"{records}; {credits}; {delete}; {insert}": 2,
        insert: 4,
    }
    return it.weighted(statements)


# A workload of one function reaches races that are too rare in a mixture.
WORKLOADS = {
    "debit_once": [debit],
    "debit_batch": [debit_batch, debit_batch, debit, credit],
    "run_batch": [request_batch, request_batch, request],
    "consume_once": [credit],
    "accept_message": [message],
    "accept_messages": [batch],
    "positions": [position],
    "requests": [request],
    "attempts": [attempt],
    "debits_and_plain_sql": [debit, plain_sql],
    "locked_table": [debit, debit, credit, table_lock],
    "deleted_account": [debit, debit, credit, account_change, account_change],
    "mixed": [debit, credit, credit, message, batch, request, plain_sql, plain_sql],
}
