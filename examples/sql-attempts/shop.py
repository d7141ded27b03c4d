"""A shop that charges cards and pays its sellers through a provider outside its database, and does neither twice.

Every step is a transaction, and a provider is called between two of them. Wherever the program dies, the record in
the database tells whoever comes next how to go on. The tables are in shop.sql.
"""

import http.client
import json
import uuid

import psycopg
from psycopg.types.json import Jsonb

SCOPE = "shop-7"
# The SQLSTATEs after which the same step is tried again; none, or PgBouncer's 08P01, is a lost connection.
AGAIN = (None, "08P01", "40001", "40P01", "55P03", "57P01", "57P02", "57P03")


class NothingDone(Exception):
    """The provider was not reached, or says that it has done nothing."""


class NoAnswer(Exception):
    """The provider may have done it or not."""


class Replaced(Exception):
    """Somebody else has the attempt now, and will tell how it ends."""


class OrderTaken(Exception):
    """Another key has paid the order, or may still pay it."""


class Provider:
    """The provider, as the network lets the shop see it."""

    def __init__(self, connect):
        self.connect = connect

    def ask(self, method, path, body=None, key=None):
        """Answers a status that is final, and what came with it."""
        connection = self.connect()
        try:
            headers = {"Idempotency-Key": key} if key else {}
            connection.request(method, path, None if body is None else json.dumps(body), headers)
            reply = connection.getresponse()
            status, answer = reply.status, json.loads(reply.read())
        except ConnectionRefusedError as error:
            raise NothingDone("not reached") from error
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise NoAnswer(f"no answer to {path}: {type(error).__name__}") from error
        finally:
            connection.close()
        if status == 429:
            raise NothingDone(f"{path} was answered with {status}")
        # A gateway can send a 5xx after the provider has acted, and these 4xx say nothing about an earlier request.
        if status >= 500 or status in (401, 403, 408, 409):
            raise NoAnswer(f"{path} was answered with {status}")
        return status, answer


class Shop:
    def __init__(self, connect, provider):
        self.connect, self.provider = connect, provider
        self.database = connect()

    # ---- what the rest of the shop calls ---------------------------------------------------------

    def charge_card(self, order, request, key=None):
        """Charges the card of an order. Answers how that stands, and may be called again at any time.

        The key defaults to the order. Pass a new one for another card; that raises OrderTaken unless every earlier
        try was refused or abandoned.
        """
        try:
            return self.once("begin_charge", "charge-card:v1", key or order, {**request, "order": order})
        except psycopg.errors.UniqueViolation as error:
            raise OrderTaken(order) from error

    def pay_seller(self, order, request):
        """Pays the seller of an order, in the same way."""
        return self.once("begin_attempt", "pay-seller:v1", order, {**request, "order": order})

    def finish_what_was_left(self):
        """Goes on with attempts whose owner has died or given them back. Run it every few seconds."""
        left = self.step(lambda database: database.execute("SELECT * FROM claim_stale_attempts(5)").fetchall())
        for attempt in left:
            # Those before it took their time: somebody else may have this one by now.
            if attempt.state == "acquired" and self.call("renew_attempt(%s, %s, %s, %s)", *identity(attempt), attempt.token).state == "acquired":
                self.perform(attempt)
        return len(left)

    def read_notices(self):
        """Hears what the provider tells of transfers besides its answers. The same."""
        try:
            notices = self.provider.ask("GET", "/notices")[1]
        except (NoAnswer, NothingDone):
            return
        for notice in notices:
            self.hear(notice)

    def hear(self, notice):
        """The provider tells of a transfer once more: perhaps nobody has heard its answer."""
        try:
            self.end("pay-seller:v1", notice["order"], notice["order"], notice["reference"], notice["status"], notice["reply"])
        except Replaced:
            pass

    def settle_by_statement(self, transfers, attempt):
        """A person's work: all transfers of the day are in the list, so that what is not there was not made."""
        order = self.find(*identity(attempt)).request["order"]
        found = next((transfer for transfer in transfers if transfer["order"] == order), None)
        verdict = "completed" if found else "retry"
        note = f"{'found' if found else 'not there'} in the provider's statement"
        # Stores what the provider would have responded, so that a late notice is a replay and not a conflict.
        outcome = (Jsonb({"id": found["id"], "cents": found["cents"]}), 201) if found else (None, None)
        values = *identity(attempt), verdict, note, *outcome, attempt.token

        def settle(database):
            with database.transaction():
                settled = database.execute(
                    "SELECT * FROM reconcile_attempt(%s, %s, %s, %s, %s, %s, %s, expected_token => %s)", values
                ).fetchone()
                if settled.state == "completed" and not settled.replayed:
                    book(database, attempt.operation, order, found)
                return settled

        return self.step(settle)

    # ---- an attempt ------------------------------------------------------------------------------

    def once(self, begin, operation, key, request):
        # With a token of one's own the same call brings the attempt back, if its answer was lost.
        values = SCOPE, operation, key, Jsonb(request), uuid.uuid4()
        try:
            attempt = self.call(begin + "(%s, %s, %s, %s, token => %s)", *values)
        except Replaced:
            return self.find(SCOPE, operation, key)
        return self.perform(attempt) if attempt.state == "acquired" else attempt

    def perform(self, attempt):
        """Goes on with an attempt from where it stands, whoever has begun it."""
        work = {"charge-card:v1": self.perform_charge, "pay-seller:v1": self.perform_transfer}[attempt.operation]
        try:
            return work(attempt)
        except NothingDone as error:
            return self.give_up("release_attempt", attempt, error)
        except Replaced:
            return self.find(*identity(attempt))

    def perform_charge(self, attempt):
        """Two foreign calls, and after the first a point from which anybody can go on.

        This provider tells keys apart by path; for another add the phase's name to the key.
        """
        order = attempt.request["order"]
        try:
            if attempt.recovery_point is None:
                status, hold = self.insist(attempt, "/holds", attempt.request)
                if status != 201:
                    return self.end(attempt.operation, attempt.request_key, order, attempt.token, status, hold)
                attempt = self.step(lambda database: self.keep_hold(database, attempt, hold))
            body = {"order": order, "hold": attempt.recovery_data["id"]}
            status, charge = self.insist(attempt, "/charges", body)
        except NoAnswer:
            # Its lease will run out, and whoever comes next asks with the same key.
            return self.find(*identity(attempt))
        return self.end(attempt.operation, attempt.request_key, order, attempt.token, status, charge)

    def perform_transfer(self, attempt):
        """One foreign call, which nobody may repeat who does not know its outcome."""
        body = {"reference": str(attempt.token), **attempt.request}
        try:
            status, transfer = self.provider.ask("POST", "/transfers", body)
        except NoAnswer as error:
            return self.give_up("mark_attempt_unknown", attempt, error)
        return self.end(attempt.operation, attempt.request_key, body["order"], attempt.token, status, transfer)

    def insist(self, attempt, path, body):
        """Asks again while there is no answer and the attempt is still one's own: the key makes that harmless."""
        unanswered = None
        for _ in range(3):
            if unanswered and self.call("renew_attempt(%s, %s, %s, %s)", *identity(attempt), attempt.token).state != "acquired":
                break
            try:
                return self.provider.ask("POST", path, body, attempt.provider_key)
            except NoAnswer as error:
                unanswered = error
            except NothingDone as error:
                if unanswered is None:
                    raise
                unanswered = error  # by this request: an earlier one may have been performed
        raise NoAnswer(str(unanswered))

    def keep_hold(self, database, attempt, hold):
        with database.transaction():
            database.execute("INSERT INTO hold VALUES (%s, %s) ON CONFLICT DO NOTHING", (attempt.request_key, hold["id"]))
            return database.execute(
                "SELECT * FROM checkpoint_attempt(%s, %s, %s, %s, 'held', %s)",
                (*identity(attempt), attempt.token, Jsonb(hold)),
            ).fetchone()

    def end(self, operation, key, order, token, status, reply):
        """Keeps the provider's answer, and books it in the same transaction: once, whoever brings it."""
        function = "complete_attempt" if status < 400 else "refuse_attempt"
        values = SCOPE, operation, key, token, Jsonb(reply), status

        def keep(database):
            with database.transaction():
                ended = database.execute(f"SELECT * FROM {function}(%s, %s, %s, %s, %s, %s)", values).fetchone()
                if ended.state == "completed" and not ended.replayed:
                    book(database, operation, order, reply)
                return ended

        return self.step(keep)

    def give_up(self, function, attempt, reason):
        """Releases an attempt, or marks it as unknown."""
        try:
            return self.call(f"{function}(%s, %s, %s, %s, %s)", *identity(attempt), attempt.token, str(reason))
        except (Replaced, psycopg.errors.ObjectNotInPrerequisiteState):
            # Or a notice has ended it, or its lease has run out and it counts as unknown already.
            return self.find(*identity(attempt))

    def find(self, *identity):
        return self.call("find_attempt(%s, %s, %s)", *identity)

    # ---- a step ----------------------------------------------------------------------------------

    def call(self, function, *values):
        """One function in a transaction of its own."""
        return self.step(lambda database: database.execute("SELECT * FROM " + function, values).fetchone())

    def step(self, work):
        """Does one transaction, again where its answer was lost: everything here may be repeated."""
        for tries_left in reversed(range(10)):
            try:
                if self.database.closed:
                    self.database = self.connect()
                return work(self.database)
            except psycopg.OperationalError as error:
                if error.sqlstate not in AGAIN or not tries_left:
                    raise
            except psycopg.errors.InvalidParameterValue as error:
                if error.diag.constraint_name == "idempotency_stale_attempt":
                    raise Replaced from error
                raise


def identity(attempt):
    return attempt.scope, attempt.operation, attempt.request_key


def book(database, operation, order, reply):
    values = operation, order, reply["id"], reply["cents"]
    database.execute("INSERT INTO booking VALUES (%s, %s, %s, %s)", values)
