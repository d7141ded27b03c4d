"""A mock of Stripe's PaymentIntents on loopback, for Stripe's own SDKs.

It follows https://docs.stripe.com/api/idempotent_requests, https://docs.stripe.com/error-low-level and the API
reference of PaymentIntents. It has no search, so a recipe cannot depend on one. It runs one request at a time, so
it never returns 409 for a key that is in use.
"""

import copy
import json
import socket
import socketserver
import threading
import time
import uuid
from collections import Counter
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from urllib.parse import parse_qsl, urlsplit

API_KEY = "sk_test_mock"
VISA, DECLINED, NEEDS_3DS, SLOW = "pm_visa", "pm_declined", "pm_authentication_required", "pm_processing"
# The issuer declines this card unless its holder authenticates.
SOFT_DECLINED = "pm_soft_declined"
RESTRICTED = "pm_restricted"
# Each card's error code and decline code.
DECLINES = {
    DECLINED: ("card_declined", "stolen_card"),
    SOFT_DECLINED: ("card_declined", "authentication_required"),
    RESTRICTED: ("payment_method_restricted", "lost_card"),
}
CANCELABLE = "requires_payment_method", "requires_confirmation", "requires_action"


def error(status, kind, code=None):
    return status, {"error": {"type": kind, "code": code, "message": code or kind}}


REJECTIONS = {
    "400": error(400, "invalid_request_error", "resource_missing"),
    "401": error(401, "invalid_request_error"),
    "402": error(402, "card_error", "expired_card"),
    "403": error(403, "invalid_request_error"),
    "404": error(404, "invalid_request_error"),
    "429": error(429, "invalid_request_error", "rate_limit"),
}


class Stripe:
    """`faults` maps a step, such as "confirm", to one of these, which applies until it is removed:

    "lost": the step runs, and the connection closes without a response.
    "truncated": the step runs, and the connection closes during the response's body.
    "500 before", "500 after": the step fails before or after its work. The key keeps the 500.
    A status in REJECTIONS, such as "429": the request is rejected before its key is used.
    """

    def __init__(self):
        # While this socket is bound, no other process gets the port, even during `refusing_connections`.
        self.reservation = socket.socket()
        self.reservation.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        self.reservation.bind(("127.0.0.1", 0))
        self.address = self.reservation.getsockname()
        self.environment = {"STRIPE_API_BASE": f"http://127.0.0.1:{self.address[1]}", "STRIPE_API_KEY": API_KEY}
        self.lock = threading.Lock()
        self.reset()
        self.listen()

    def reset(self):
        self.intents, self.keys, self.faults, self.gates, self.calls = {}, {}, {}, {}, Counter()

    def listen(self):
        self.server = Server(self.address, Handler)
        self.server.stripe = self
        threading.Thread(target=self.server.serve_forever, args=[0.02], daemon=True).start()

    def stop(self):
        self.server.shutdown()
        self.server.server_close()

    @contextmanager
    def refusing_connections(self):
        self.stop()
        try:
            yield
        finally:
            self.listen()

    @contextmanager
    def stalled(self, point, limit=None):
        """Holds requests at a point such as "before confirm" or "after create", the first `limit` of them or all.

        To the others, such a caller is a frozen process. Yields a list with an item for each request that is held.
        """
        held, opened = [], threading.Event()
        self.gates[point] = held, opened, limit
        try:
            yield held
        finally:
            del self.gates[point]
            opened.set()

    def pass_gate(self, point):
        with self.lock:
            held, opened, limit = self.gates.get(point, ([], None, 0))
            if len(held) == limit:
                return
            held.append(point)
        opened.wait()

    def forget_keys(self):
        """Stripe may do this after 24 hours."""
        self.keys.clear()

    def with_status(self, status):
        return {name: intent for name, intent in self.intents.copy().items() if intent["status"] == status}

    def charges(self):
        """Returns the order of each intent that has charged a card."""
        return {name: int(intent["metadata"]["order"]) for name, intent in self.with_status("succeeded").items()}

    def serve(self, step, name, parameters, key):
        """Returns the status and the body, or None to close the connection."""
        self.pass_gate(f"before {step}")
        with self.lock:
            self.calls[step] += 1
            fault = self.faults.get(step)
            response = self.run_once(step, name, parameters, key, fault)
        self.pass_gate(f"after {step}")
        return None if fault == "lost" else response

    def run_once(self, step, name, parameters, key, fault):
        request = step, name, parameters
        if fault in REJECTIONS:
            return REJECTIONS[fault]
        if key in self.keys:
            return self.keys[key][1] if self.keys[key][0] == request else error(400, "idempotency_error")
        if name and name not in self.intents:
            return error(404, "invalid_request_error", "resource_missing")
        if fault != "500 before":
            response = copy.deepcopy(getattr(self, step)(self.intents.get(name), parameters))
        if fault in ("500 before", "500 after"):
            response = error(500, "api_error")
        if key:
            self.keys[key] = request, response
        return response

    def create(self, _, parameters):
        intent = {
            "id": f"pi_{uuid.uuid4().hex}",
            "object": "payment_intent",
            "created": int(time.time()),
            "status": "requires_confirmation",
            "last_payment_error": None,
            "amount": int(parameters["amount"]),
            "payment_method": parameters["payment_method"],
            "automatic_payment_methods": {
                "allow_redirects": parameters.get("automatic_payment_methods[allow_redirects]", "always")
            },
            "metadata": {name[9:-1]: value for name, value in parameters.items() if name.startswith("metadata[")},
        }
        self.intents[intent["id"]] = intent
        return 200, intent

    def confirm(self, intent, parameters):
        if intent["status"] != "requires_confirmation":
            return error(400, "invalid_request_error", "payment_intent_unexpected_state")
        if intent["automatic_payment_methods"]["allow_redirects"] != "never" and "return_url" not in parameters:
            return error(400, "invalid_request_error", "parameter_missing")
        if "error_on_requires_action" in parameters:  # https://docs.stripe.com/changelog/2023-08-16
            return error(400, "invalid_request_error")
        if (card := intent["payment_method"]) in DECLINES:
            code, decline_code = DECLINES[card]
            status, body = error(402, "card_error", code)
            body["error"]["decline_code"] = decline_code
            intent.update(status="requires_payment_method", last_payment_error=body["error"])
            return status, body
        intent["status"] = {VISA: "succeeded", NEEDS_3DS: "requires_action", SLOW: "processing"}[card]
        return 200, intent

    def cancel(self, intent, _):
        if intent["status"] not in CANCELABLE:
            return error(400, "invalid_request_error", "payment_intent_unexpected_state")
        intent.update(status="canceled", last_payment_error=None)
        return 200, intent

    def retrieve(self, intent, _):
        return 200, intent

    def list(self, _, parameters):
        """The newest intent comes first."""
        since = int(parameters.get("created[gte]", 0))
        names = [name for name, intent in reversed(self.intents.items()) if intent["created"] >= since]
        if "starting_after" in parameters:
            names = names[names.index(parameters["starting_after"]) + 1 :]
        limit = min(int(parameters.get("limit", 10)), 100)
        data = [self.intents[name] for name in names[:limit]]
        return 200, {"object": "list", "url": "/v1/payment_intents", "data": data, "has_more": len(names) > limit}


class Server(socketserver.ThreadingTCPServer):
    allow_reuse_address = daemon_threads = True
    request_queue_size = socket.SOMAXCONN


class Handler(BaseHTTPRequestHandler):
    def do_GET(self):
        self.answer("retrieve", "list", urlsplit(self.path).query, None)

    def do_POST(self):
        body = self.rfile.read(int(self.headers.get("Content-Length", 0))).decode()
        self.answer(None, "create", body, self.headers["Idempotency-Key"])

    def answer(self, on_intent, on_collection, form, key):
        name, _, action = urlsplit(self.path).path.removeprefix("/v1/payment_intents").strip("/").partition("/")
        step = (on_intent or action) if name else on_collection
        if self.headers["Authorization"] != f"Bearer {API_KEY}":
            response = error(401, "invalid_request_error")
        elif not (response := self.server.stripe.serve(step, name, dict(parse_qsl(form)), key)):
            return
        status, body = response[0], json.dumps(response[1]).encode()
        with suppress(ConnectionError):
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            if status == 500:  # A retry would get the same response.
                self.send_header("Stripe-Should-Retry", "false")
            self.end_headers()
            self.wfile.write(body[:-1] if self.server.stripe.faults.get(step) == "truncated" else body)

    def log_message(self, *arguments):
        pass


if __name__ == "__main__":
    print("export", *(f"{name}={value}" for name, value in Stripe().environment.items()), flush=True)
    with suppress(KeyboardInterrupt):
        threading.Event().wait()
