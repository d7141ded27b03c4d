"""Loopback mocks of OpenAI's chat completions and of Stripe."""

import hashlib
import hmac
import json
import socket
import threading
import time
import uuid
from contextlib import suppress

from faults import PATIENCE

PIECES = 5
# The stubs estimate 1 for the prompt and 1 for each piece. The final usage adds 0.5, which is rounded up.
COST = PIECES + 2
SECRET = "the provider's own message"
SCRIPTS, SESSIONS = {}, {}


def partial_cost(pieces):
    return 1 + pieces


class Script:
    """What the provider does for one prompt. Only the first run pauses and fails.

    It waits for `resume` after `pause_after` pieces. `failure` is an HTTP status, or follows `pieces` pieces: "error"
    is an event, "hang up" cuts the response, and "end" completes it without the usage.
    """

    def __init__(self, pause_after=None, failure=None, pieces=PIECES, piece="piece\n", tokens=2 * COST - 1):
        self.pause_after, self.failure, self.pieces, self.piece = pause_after, failure, pieces, piece
        self.tokens, self.prompt, self.runs = tokens, str(uuid.uuid4()), 0
        self.paused, self.resume = threading.Event(), threading.Event()
        SCRIPTS[self.prompt] = self

    @property
    def output(self):
        return self.piece * PIECES

    def run(self, request):
        self.runs += 1
        is_first = self.runs == 1
        failure, pieces = (self.failure, self.pieces) if is_first else (None, PIECES)

        def pause(sent):
            if is_first and sent == self.pause_after:
                self.paused.set()
                self.resume.wait(PATIENCE)

        def send(data):
            event = f"data: {data if isinstance(data, str) else json.dumps(data)}\n\n".encode()
            request.wfile.write(b"%x\r\n%s\r\n" % (len(event), event))

        pause(0)
        if isinstance(failure, int):
            return error(failure)
        with suppress(OSError):
            request.wfile.write(b"HTTP/1.1 200 OK\r\nContent-Type: text/event-stream\r\n")
            request.wfile.write(b"Transfer-Encoding: chunked\r\nConnection: close\r\n\r\n")
            send({"choices": [{"index": 0, "delta": {"role": "assistant", "content": ""}}]})
            for number in range(1, pieces + 1):
                send({"choices": [{"index": 0, "delta": {"content": self.piece}}]})
                pause(number)
            if failure == "hang up":
                return request.connection.shutdown(socket.SHUT_RDWR)
            if failure == "error":
                send({"error": {"message": SECRET}})
            elif not failure:
                send({"choices": [{"index": 0, "delta": {}, "finish_reason": "stop"}]})
                send({"choices": [], "usage": {"total_tokens": self.tokens}})
                send("[DONE]")
            request.wfile.write(b"0\r\n\r\n")


def error(status):
    return status, {"Content-Type": "application/json"}, json.dumps({"error": {"message": SECRET}})


def respond(request, body):
    if request.path == "/chat/completions":
        return SCRIPTS[json.loads(body)["messages"][0]["content"]].run(request)
    session = SESSIONS.get(request.path.removeprefix("/v1/checkout/sessions?payment_intent="))
    found = {"object": "list", "data": [session]}
    return (200, {"Content-Type": "application/json"}, json.dumps(found)) if session else error(401)


class Checkout:
    """The purchase of `amount` credits through Stripe's Checkout, with tax. `metadata` replaces that of its intent."""

    def __init__(self, account, amount, metadata=None):
        self.intent_id, self.session_id = (f"{prefix}_{uuid.uuid4().hex}" for prefix in ("pi", "cs"))
        self.amount, owner = amount * 6 // 5, {"account": str(account), "credits": str(amount)}
        self.intent = {"object": "payment_intent", "id": self.intent_id, "amount": self.amount}
        self.intent["metadata"] = owner if metadata is None else metadata
        self.session = {"object": "checkout.session", "id": self.session_id, "payment_intent": self.intent_id}
        self.session |= {"mode": "payment", "amount_total": self.amount, "metadata": owner}
        SESSIONS[self.intent_id] = self.session

    def session_event(self, name, status):
        return event(f"checkout.session.{name}", self.session | {"payment_status": status})

    def free_event(self, **fields: object) -> str:
        """The only event of a session that costs nothing."""
        free = {"payment_status": "no_payment_required", "payment_intent": None, "amount_total": 0}
        return event("checkout.session.completed", self.session | free | fields)

    def intent_event(self, name="succeeded"):
        received = self.amount if name == "succeeded" else 0
        return event(f"payment_intent.{name}", self.intent | {"amount_received": received})


def event(kind, subject):
    return json.dumps({"object": "event", "id": f"evt_{uuid.uuid4().hex}", "type": kind, "data": {"object": subject}})


def signature(body, secret="whsec_test"):
    now = int(time.time())
    digest = hmac.new(secret.encode(), f"{now}.{body}".encode(), hashlib.sha256).hexdigest()
    return {"Stripe-Signature": f"t={now},v1={digest}"}
