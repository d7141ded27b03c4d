"""The services' clients. A customer is audited through the statement, against what they have received."""

import http.client
import json
import math
import select
import uuid
from dataclasses import dataclass
from functools import cached_property

from faults import PATIENCE, connect, until, value
from mocks import signature
from prepaid import login

ESTIMATE, CREDITS, PRICE = 220, 1000, 200


@dataclass
class Response:
    status: int
    headers: http.client.HTTPMessage
    text: str
    is_cut: bool

    @property
    def json(self):
        return json.loads(self.text)

    @property
    def is_replay(self):
        """The final 500 also has this header."""
        return self.status == 200 and self.headers["Idempotent-Replayed"] == "true"

    @property
    def problem(self):
        """The status, if the response has the format of the adapter's errors."""
        assert self.headers.get_content_type() == "application/problem+json", self
        assert list(self.json) == ["title", "status", "detail", "error"]
        assert list(self.json["error"]) == ["type", "code", "message"]
        assert self.json["status"] == self.status
        return self.status


class Request:
    """A request that has been sent, and whose response has not been read."""

    def __init__(self, service, path, body=None, headers=(), method="POST"):
        self.service, self.body, self.lines, self.is_cut = service, bytearray(), 0, False
        self.connection = http.client.HTTPConnection("127.0.0.1", service.port, timeout=PATIENCE)
        body = json.dumps(body) if isinstance(body, dict) else body
        self.connection.request(method, path, body, {"Content-Type": "application/json", **dict(headers)})

    @cached_property
    def response(self):
        return self.connection.getresponse()

    def has_data(self):
        return bool(select.select([self.connection.sock], [], [], 0)[0])

    def wait_for_lines(self, lines):
        """Returns false if the response ends with fewer lines."""
        try:
            while self.lines < lines and (data := self.response.read1()):
                self.body += data
                self.lines += data.count(b"\n")
        except (http.client.IncompleteRead, ConnectionResetError):
            self.is_cut = True
        return self.lines >= lines

    def read(self):
        self.wait_for_lines(math.inf)
        self.connection.close()
        return Response(self.response.status, self.response.headers, self.body.decode(), self.is_cut)


def deliver(service, event, **options):
    return Request(service, "/webhooks/payments", event, signature(event, **options)).read()


class Customer:
    def __init__(self, service, credits=CREDITS):
        """Signs up. With `credits` None, the account is not opened."""
        self.service = service
        with connect() as database:
            self.token, self.account = database.execute("INSERT INTO app_user DEFAULT VALUES RETURNING *").fetchone()
        if credits is not None:
            self.top_up(credits)

    def top_up(self, credits):
        with login() as database:
            database.execute("INSERT INTO idempotency.account VALUES (%s, 0) ON CONFLICT DO NOTHING", [self.account])
            assert value(database, "SELECT top_up(%s, %s, %s)", str(uuid.uuid4()), self.account, credits)

    def send(self, path, body=None, key=None, method="POST", service=None):
        headers = {"Authorization": str(self.token)} | ({"Idempotency-Key": key} if key else {})
        return Request(service or self.service, path, body, headers, method)

    def generate(self, script, key="k", service=None):
        return self.send("/generations", {"prompt": script.prompt}, key, service=service)

    def start(self, script, key="k", service=None):
        """Returns a request that waits for the provider. Under load, a short lease can fail the first tries."""

        def try_once():
            request = self.generate(script, key, service)
            until(lambda: script.paused.is_set() or not script.runs and request.has_data())
            if script.runs and script.paused.wait(PATIENCE):
                return request
            assert request.read().problem in (409, 503)

        return until(try_once)

    def retry(self, script, key="k"):
        """Retries until the previous run has ended."""
        return until(lambda: (response := self.generate(script, key).read()).status != 409 and response)

    def statement(self, query=""):
        response = self.send(f"/statement{query}", method="GET").read()
        assert response.status == 200, response
        return response.json

    def paid(self, credits=CREDITS):
        """Waits until nothing is held, and returns the credits that are gone, on which the bookings must agree."""
        statement = until(lambda: (statement := self.statement())["held"] == 0 and statement)
        assert statement["balance"] == sum(booking["amount"] for booking in statement["bookings"])
        assert statement["debt"] == 0
        return credits - statement["balance"]


class Client:
    """Either waits for its response, or disconnects while the call is running."""

    def __init__(self, stays):
        self.stays = stays

    def decide(self, request):
        if not self.stays:
            request.connection.close()
            # The service reads the end of that connection before it responds on a later one.
            Request(request.service, "/", method="GET").read()
        return request
