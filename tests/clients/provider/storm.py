#!/usr/bin/env python3
"""Kills the shop of shop.py at every moment of its work, thousands of times, and then compares its books with the
provider's.

    storm.py PROVIDER_PORT SEED KILLS

A client is a process that lives many lives: each ends at a moment drawn by chance, before, while or after something
is said to the database or the provider, and all that is left of it is what has been committed. Now and then a
process is killed by signal 9 besides.
"""

import http.client
import os
import random
import select
import signal
import sys
import time

import psycopg
from psycopg.rows import namedtuple_row

from shop import Provider, Shop

LEASE = 0.05
CLIENTS = 6
# A life ends at one of so many moments. Few lives would know more.
MOMENTS = 24
# After so many lives another order is at hand. There are always some of them.
LIVES_AN_ORDER = 3
OPEN_ORDERS = 12
# So many seconds of silence are a fault.
PATIENCE = 60


class Killed(BaseException):
    """Nothing that a program could catch."""


class Fate:
    """Says at which moment a client dies, and at which one it only loses its connection to the database."""

    def __init__(self, dies_at=0, loses_at=0):
        self.moments, self.dies_at, self.loses_at = 0, dies_at, loses_at

    def ends(self):
        self.moments += 1
        return self.moments == self.dies_at

    def loses(self):
        return self.moments >= self.loses_at > 0


class Connection(psycopg.Connection):
    """A connection to the database that ends with its owner. All that is said to the server goes through wait()."""

    fate = Fate()

    def wait(self, gen, *args, **kwargs):
        if self.fate.ends():
            self.vanish(Killed("before a statement"))
        if self.fate.ends():
            next(gen)  # It is sent, and nobody waits for the answer.
            self.vanish(Killed("during a statement"))
        answer = super().wait(gen, *args, **kwargs)
        if self.fate.ends():
            self.vanish(Killed("after a statement"))
        if self.fate.loses():
            self.fate.loses_at = 0
            self.vanish(psycopg.OperationalError("the answer was lost"))
        return answer

    def vanish(self, reason):
        self.pgconn.finish()
        raise reason


class Line(http.client.HTTPConnection):
    """The same to the provider."""

    fate = Fate()

    def request(self, *args, **kwargs):
        if self.fate.ends():
            raise Killed("before a request")
        super().request(*args, **kwargs)
        if self.fate.ends():
            raise Killed("during a request")

    def getresponse(self):
        reply = super().getresponse()
        if self.fate.ends():
            raise Killed("after a request")
        return reply


def shop_of(port, timeout):
    def connect():
        return Connection.connect("", autocommit=True, row_factory=namedtuple_row)

    return Shop(connect, Provider(lambda: Line("127.0.0.1", port, timeout=timeout)))


def order(number):
    """The request of an order: the same whenever it is asked for."""
    cents = 100 + number * 37 % 9000
    if number % 3:
        return "charge_card", f"order-{number}", {"cents": cents, "card": "declined" if number % 11 == 0 else "visa"}
    return "pay_seller", f"order-{number}", {"cents": cents, "iban": "closed" if number % 11 == 0 else "NL91"}


def ask_for(shop, number):
    what, name, request = order(number)
    return getattr(shop, what)(name, request)


def number_of(name):
    return int(name.split("-")[1])


def live(shop, chance, number):
    """What a client does until it dies, or is through."""
    drawn = chance.random()
    if drawn < 0.84:
        ask_for(shop, number)
    elif drawn < 0.95:
        shop.finish_what_was_left()
    else:
        shop.read_notices()


def client(port, seed, first, tell):
    """A process that lives and dies until it is killed, and tells the end of each life in a letter."""
    chance, shop, lives = random.Random(seed), None, 0
    while True:
        fate = Fate(chance.randint(1, MOMENTS), chance.randint(1, 5 * MOMENTS))
        Connection.fate = Line.fate = fate
        try:
            shop = shop or shop_of(port, LEASE)
            live(shop, chance, first + lives * CLIENTS // LIVES_AN_ORDER + chance.randrange(OPEN_ORDERS))
            end = b"."
        except Killed as killed:
            end = {"statement": b"s", "request": b"r"}[str(killed).split()[-1]]
            if shop:
                shop.database.pgconn.finish()
            shop = None
        except Exception as error:  # Anything else is a fault, of the example or of the extension.
            print(f"FAILED: a client was told {type(error).__name__}: {error}", flush=True)
            end = b"!"
        lives += 1
        os.write(tell, end)


def start_client(port, seed, first, tell):
    pid = os.fork()
    if pid == 0:
        try:
            client(port, seed, first, tell)
        finally:
            os._exit(1)
    return pid


def rage(port, seed, kills):
    """Lets clients live and die until so many have died."""
    chance = random.Random(seed)
    hear, tell = os.pipe()
    ends, by_signal, lives = {letter: 0 for letter in ".sr!"}, 0, 0
    clients = [start_client(port, chance.random(), 0, tell) for _ in range(CLIENTS)]
    try:
        while ends["s"] + ends["r"] + by_signal < kills and not ends["!"]:
            if not select.select([hear], [], [], PATIENCE)[0]:
                sys.exit("FAILED: the clients hang")
            for letter in os.read(hear, 4096).decode():
                ends[letter] += 1
                lives += 1
                if lives % 50 == 0:
                    kill(clients.pop(chance.randrange(CLIENTS)))
                    by_signal += 1
                    clients.append(start_client(port, chance.random(), lives // LIVES_AN_ORDER, tell))
    finally:
        for pid in clients:
            kill(pid)
    if ends["!"]:
        sys.exit(1)
    print(f"  {lives} lives: {ends['s']} killed while they spoke to the database, {ends['r']} to the provider,"
          f" {by_signal + CLIENTS} by signal 9, {ends['.']} got through")


def kill(pid):
    os.kill(pid, signal.SIGKILL)
    os.waitpid(pid, 0)


def bury(shop):
    """Waits until the server has noticed that all clients are dead, and until their leases have run out."""
    others = "(SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid()" \
             " AND backend_type = 'client backend') AS others (left_over)"
    until = time.monotonic() + PATIENCE
    while shop.call(others).left_over:
        if time.monotonic() > until:
            sys.exit("FAILED: sessions of dead clients stay")
        time.sleep(0.01)
    time.sleep(LEASE)


def calm_down(shop, orders):
    """Nobody dies any more: what was left is finished, and each of the orders is asked for until it has an end."""
    for _ in range(200):
        shop.read_notices()
        shop.finish_what_was_left()
        orders = [number for number in orders if ask_for(shop, number).state not in ("completed", "refused", "unknown")]
        if not orders:
            return
    sys.exit(f"FAILED: without an end: {orders}")


def settle(shop):
    """The evening: a person compares what is unknown with the provider's statement. Answers who is to be asked again."""
    books = shop.provider.ask("GET", "/books")[1]
    transfers = [entry for entry in books if entry["kind"] == "transfers"]
    unknown = shop.step(lambda database: database.execute(
        "SELECT a.* FROM idempotency_record AS r, find_attempt(r.scope, r.operation, r.request_key) AS a"
        " WHERE r.state = 'unknown' ORDER BY r.request_key").fetchall())
    print(f"  {len(unknown)} are unknown in the evening")
    # One in three is left, and stays what it is.
    settled = [shop.settle_by_statement(transfers, attempt) for attempt in unknown[::3] + unknown[1::3]]
    return [number_of(attempt.request_key) for attempt in settled if attempt.state == "released"]


def compare(shop, orders):
    """Every fault in the books, as the database finds them."""
    books = shop.provider.ask("GET", "/books")[1]
    database = shop.database
    database.execute("CREATE TEMP TABLE provided (kind text, order_id text, id text, cents bigint, key text)")
    with database.cursor().copy("COPY provided FROM STDIN") as copy:
        for entry in books:
            copy.write_row([entry[name] for name in ("kind", "order", "id", "cents", "key")])
    database.execute("CREATE TEMP TABLE ordered (operation text, order_id text)")
    with database.cursor().copy("COPY ordered FROM STDIN") as copy:
        for what, name, _ in map(order, orders):
            copy.write_row([f"{what.replace('_', '-')}:v1", name])
    with open(os.path.join(os.path.dirname(__file__), "compare.sql"), encoding="ascii") as file:
        database.execute(file.read())
    print(*(f"  {row.said}" for row in database.execute("SELECT said FROM summary")), sep="\n")
    return [row.fault for row in database.execute("SELECT fault FROM fault LIMIT 20")]


def main(port, seed, kills):
    shop = shop_of(port, 5)
    shop.database.execute(
        "SELECT configure_operation(o, jsonb_build_object('lease', %s * interval '1 second'))"
        " FROM unnest('{charge-card:v1,pay-seller:v1}'::text[]) AS o", (LEASE,))
    shop.database.close()  # Processes share no connection.
    rage(port, seed, kills)
    bury(shop)
    left = shop.step(lambda database: database.execute(
        "SELECT request_key, state IN ('completed', 'refused', 'unknown') AS has_ended,"
        " lease_until > clock_timestamp() AS is_held FROM idempotency_record").fetchall())
    if any(record.is_held for record in left):
        sys.exit(f"FAILED: everybody is dead and every lease has run out, and somebody has {left}")
    orders = range(max(number_of(record.request_key) for record in left) + 1)
    calm_down(shop, set(orders) - {number_of(record.request_key) for record in left if record.has_ended})
    calm_down(shop, settle(shop))
    faults = compare(shop, orders)
    for fault in faults:
        print(f"FAILED: {fault}")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]), int(sys.argv[2]), int(sys.argv[3])))
