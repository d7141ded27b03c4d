"""A loopback proxy for the test server that records each round trip, and can lose a reply or go down."""

import os
import re
import select
import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress

ENCRYPTION_REQUESTS = 80877103, 80877104


class Proxy(socketserver.ThreadingTCPServer):
    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Relay)
        self.port = self.server_address[1]
        self.upstream = os.environ["PGHOST"], int(os.environ.get("PGPORT", 5432))
        self.round_trips: list[list[str]] = []
        """The text of the statements that each round trip executes, without their bound values."""
        self.lose: str | None = None
        """The server runs the next statement that contains this text, but the client is disconnected instead."""
        self.is_down = False
        """New connections are closed at once."""
        self.is_read_only = False
        """New sessions are read-only."""
        self.clients: set[socket.socket] = set()

    def disconnect(self) -> None:
        for client in self.clients.copy():
            with suppress(OSError):  # It is closed already.
                client.shutdown(socket.SHUT_RDWR)

    def take(self) -> list[list[str]]:
        round_trips, self.round_trips = self.round_trips, []
        return round_trips


class Relay(socketserver.BaseRequestHandler):
    """A client waits after Query, Sync and Flush. Counting those messages does not depend on timing."""

    server: Proxy

    def handle(self) -> None:
        self.server.clients.add(self.request)
        if self.server.is_down:
            return
        self.prepared: dict[bytes, str] = {}
        self.statements: list[str] = []
        self.is_doomed = False
        self.request.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, True)
        with connect(*self.server.upstream) as upstream, suppress(ConnectionError):
            while int.from_bytes((startup := self.read_message())[4:8]) in ENCRYPTION_REQUESTS:
                self.request.sendall(b"N")
            startup = startup[4:-1] + b"default_transaction_read_only\0on\0" * self.server.is_read_only + b"\0"
            upstream.sendall((len(startup) + 4).to_bytes(4) + startup)
            while True:
                if upstream not in select.select([self.request, upstream], [], [])[0]:
                    kind, message = self.read(1), self.read_message()
                    self.note(kind, message[4:].split(b"\0"))
                    upstream.sendall(kind + message)
                elif (data := upstream.recv(65536)) and not self.is_doomed:
                    self.request.sendall(data)
                else:
                    return

    def read(self, size: int) -> bytes:
        data: bytes = self.request.recv(size, socket.MSG_WAITALL) if size else b""
        if len(data) < size:
            raise ConnectionError
        return data

    def read_message(self) -> bytes:
        length = self.read(4)
        return length + self.read(int.from_bytes(length) - 4)

    def note(self, kind: bytes, fields: list[bytes]) -> None:
        if kind == b"P":
            self.prepared[fields[0]] = fields[1].decode()
        elif kind in (b"Q", b"B"):
            self.statements.append(fields[0].decode() if kind == b"Q" else self.prepared[fields[1]])
        if kind in (b"Q", b"S", b"H"):
            # "COMMIT" must not match BEGIN ISOLATION LEVEL READ COMMITTED, which SQLAlchemy 2.0.0 sends with asyncpg.
            if (lose := self.server.lose) and any(re.search(rf"{lose}\b", text) for text in self.statements):
                self.server.lose, self.is_doomed = None, True
            self.server.round_trips.append(self.statements)
            self.statements = []


def connect(host: str, port: int) -> socket.socket:
    if not host.startswith("/"):
        return socket.create_connection((host, port))
    upstream = socket.socket(socket.AF_UNIX)
    upstream.connect(f"{host}/.s.PGSQL.{port}")
    return upstream


@contextmanager
def running() -> Iterator[Proxy]:
    with Proxy() as proxy:
        threading.Thread(target=proxy.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
