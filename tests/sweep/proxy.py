"""A proxy for the test server that shows each round trip to a callback before it forwards it."""

import asyncio
import os
import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress

SOCKET = f".s.PGSQL.{os.environ.get('PGPORT', 5432)}"
ENCRYPTION_REQUESTS = 80877103, 80877104


class Session:
    """A client's connection, and the server's connection that belongs to it."""

    def __init__(self, client, responses, server, is_read_only: bool) -> None:
        self.client, self.server, self.is_read_only = client, server, is_read_only
        self._is_muted, self._has_responded = False, asyncio.Event()
        self._relay = asyncio.create_task(self._forward(responses))

    async def _forward(self, responses: asyncio.StreamReader) -> None:
        with suppress(OSError):
            while data := await responses.read(65536):
                if self._is_muted:
                    self._has_responded.set()
                else:
                    self.client.write(data)
        if not self._is_muted:
            self.client.close()

    async def roll_back(self) -> None:
        """Ends the transaction without the client's knowledge."""
        self._is_muted = True
        self.server.write(query("ROLLBACK"))
        await self._has_responded.wait()
        self._is_muted = False

    async def end_after(self, data: bytes) -> None:
        """Lets the server run `data` and end the session. The client learns nothing until `close`."""
        self._is_muted = True
        self.server.write(data)
        self.server.write_eof()
        await self._relay

    def close(self) -> None:
        self.client.close()
        self.server.close()


class Proxy:
    def __init__(self) -> None:
        self.mode = "up"
        """What a new connection meets: "up", "down" or "read-only"."""
        self.on_round_trip: Callable[[str, Session, bytes], Awaitable[bytes]] | None = None
        """Receives the round trip's name, session and messages, and returns the messages to forward."""
        self.sessions: set[Session] = set()

    async def listen(self, folder: str) -> asyncio.Server:
        return await asyncio.start_unix_server(self._serve, f"{folder}/{SOCKET}")

    def cut(self, *, only_read_only: bool = False) -> None:
        for session in self.sessions:
            if session.is_read_only or not only_read_only:
                session.close()

    async def _serve(self, requests: asyncio.StreamReader, client: asyncio.StreamWriter) -> None:
        session = None
        with suppress(OSError, EOFError, asyncio.CancelledError):
            while int.from_bytes((startup := await read_body(requests))[:4]) in ENCRYPTION_REQUESTS:
                client.write(b"N")
            if self.mode == "down":
                raise ConnectionRefusedError
            upstream = await asyncio.open_unix_connection(f"{os.environ['PGHOST']}/{SOCKET}")
            self.sessions.add(session := Session(client, *upstream, self.mode == "read-only"))
            setting = b"default_transaction_read_only\0on\0" * session.is_read_only
            session.server.write(sized(startup[:-1] + setting + b"\0"))
            async for name, data in round_trips(requests):
                if name and self.on_round_trip:
                    data = await self.on_round_trip(name, session, data)
                session.server.write(data)
        (session or client).close()


def sized(body: bytes) -> bytes:
    return (len(body) + 4).to_bytes(4) + body


def query(sql: str) -> bytes:
    return b"Q" + sized(sql.encode() + b"\0")


async def read_body(reader: asyncio.StreamReader) -> bytes:
    return await reader.readexactly(int.from_bytes(await reader.readexactly(4)) - 4)


async def round_trips(reader: asyncio.StreamReader) -> AsyncIterator[tuple[str, bytes]]:
    """Yields the name and the messages of each round trip. One without a statement, such as a ping, has no name."""
    prepared, name, data = {}, "", b""
    while True:
        kind, body = await reader.readexactly(1), await read_body(reader)
        fields, data = body.split(b"\0"), data + kind + sized(body)
        if kind == b"P":
            prepared[fields[0]] = name_of(fields[1])
            name = f"prepare {prepared[fields[0]]}"
        elif kind in b"QB":
            name = name_of(fields[0]) if kind == b"Q" else prepared[fields[1]]
        if kind in b"QSHX":  # A client waits after Query, Sync and Flush, and leaves after Terminate.
            yield name, data
            name, data = "", b""


def name_of(sql: bytes) -> str:
    """Returns the function that the statement calls, preferably in FROM, or else its command."""
    call = re.search(rb'FROM "idempotency"\.(\w+)\(', sql) or re.search(rb'"idempotency"\.(\w+)\(', sql)
    match = call or re.match(rb"(?:/\*.*?\*/)?\s*(\w*)", sql)
    return match[1].decode().lower()
