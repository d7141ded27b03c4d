#!/usr/bin/env python3
"""A payment provider as they are: its books are right, and its answers come late, twice, wrong or never.

    provider.py PORT_FILE SEED

    POST /holds      {order, card, cents}             201 {id, cents}, or 402    knows a retry by its Idempotency-Key
    POST /charges    {order, hold}                    201 {id, cents}            the same
    POST /transfers  {order, iban, cents, reference}  201 {id, cents}, or 422    knows no retry from a new request
    GET  /notices    of transfers, which are told again in this way: late, and some of them twice
    GET  /books      all that was done, as soon as no request is under way any more
"""

import http.server
import json
import os
import random
import sys
import threading
import time

# What befalls a request, and how often.
TROUBLE = {
    "none": 62,
    "busy": 8,  # 429, and nothing was done
    "unheard": 6,  # it never arrived
    "silent": 8,  # done, and the reply was lost
    "confused": 5,  # done, and answered with 500
    "late": 6,  # done when nobody waits for it any more
    "slow": 5,  # done at once, and told late
}


class Books:
    """What was done, and what was answered under which key."""

    def __init__(self):
        self.lock = threading.Lock()
        self.entries = []
        self.replies = {}
        self.notices = []

    def answer(self, kind, key, body):
        with self.lock:
            if (kind, key) not in self.replies:
                reply = self.perform(kind, key, body)
                if key is None:
                    return reply
                self.replies[kind, key] = body, reply
            asked, reply = self.replies[kind, key]
            return reply if asked == body else (422, {"error": "the key was used for another request"})

    def perform(self, kind, key, body):
        if body.get("card") == "declined":
            return 402, {"error": "the card was declined"}
        if body.get("iban") == "closed":
            return 422, {"error": "the account is closed"}
        cents = next((entry["cents"] for entry in self.entries if entry["id"] == body.get("hold")), body.get("cents"))
        reply = {"id": f"{kind}-{len(self.entries) + 1}", "cents": cents}
        self.entries.append({"kind": kind, "order": body["order"], "key": key, **reply})
        if "reference" in body:
            self.notices.append({"order": body["order"], "reference": body["reference"], "status": 201, "reply": reply})
        return 201, reply

    def tell_notices(self, chance):
        """Those that were not told, of which some will be told once more."""
        with self.lock:
            told, self.notices = self.notices, [notice for notice in self.notices if chance.random() < 0.3]
            return told


class Handler(http.server.BaseHTTPRequestHandler):
    def do_POST(self):
        body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        chance = self.server.chance
        trouble = chance.choices(list(TROUBLE), TROUBLE.values())[0]
        pause = chance.uniform(0.01, 0.08)
        if trouble == "unheard":
            return
        if trouble == "busy":
            self.reply(429, {"error": "busy, and nothing was done"})
            return
        if trouble == "late":
            time.sleep(pause)
        reply = self.server.books.answer(self.path.strip("/"), self.headers["Idempotency-Key"], body)
        if trouble == "slow":
            time.sleep(pause)
        if trouble == "confused":
            reply = 500, {"error": "something went wrong"}
        if trouble != "silent":
            self.reply(*reply)

    def do_GET(self):
        if self.path == "/notices":
            self.reply(200, self.server.books.tell_notices(self.server.chance))
        else:
            self.server.wait_for_others()
            self.reply(200, self.server.books.entries)

    def reply(self, status, body):
        text = json.dumps(body).encode()
        head = f"HTTP/1.0 {status} {http.HTTPStatus(status).phrase}\r\nContent-Length: {len(text)}\r\n\r\n"
        try:
            self.wfile.write(head.encode() + text)
        except OSError:
            pass  # nobody waits for it

    def log_message(self, *_):
        pass


class Server(http.server.ThreadingHTTPServer):
    request_queue_size = 100

    def __init__(self, seed):
        super().__init__(("127.0.0.1", 0), Handler)
        self.books, self.chance = Books(), random.Random(seed)
        self.changed, self.under_way = threading.Condition(), 0

    # Counted from when it is accepted, so that what is asked for later is told later.
    def process_request(self, request, client_address):
        with self.changed:
            self.under_way += 1
        super().process_request(request, client_address)

    def process_request_thread(self, request, client_address):
        super().process_request_thread(request, client_address)
        with self.changed:
            self.under_way -= 1
            self.changed.notify_all()

    def wait_for_others(self):
        with self.changed:
            self.changed.wait_for(lambda: self.under_way == 1)

    def handle_error(self, request, client_address):
        if not isinstance(sys.exc_info()[1], OSError):
            super().handle_error(request, client_address)


if __name__ == "__main__":
    with Server(sys.argv[2]) as server:
        with open(sys.argv[1] + ".new", "w", encoding="ascii") as file:
            file.write(str(server.server_port))
        os.rename(sys.argv[1] + ".new", sys.argv[1])
        server.serve_forever()
