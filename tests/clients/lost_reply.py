#!/usr/bin/env python3
"""A network that loses replies, for one command: a proxy before the PostgreSQL server of PGHOST and PGPORT.

    lost_reply.py COMMAND...

The command finds the proxy in PGHOST and PGPORT, a port of the loopback interface, and the proxy ends with it.
Everything goes through unchanged, but for sessions whose application_name begins with 'unlucky'. Of each such
name the first session that has called one of the extension's functions is cut as its transaction commits: the
server has committed, and the client is never told. Later sessions of that name are as lucky as all others.
The connection of 'unlucky-debit' is reset, and the others are closed, because drivers report the two differently.
"""

import asyncio
import os
import re
import struct
import sys
from socket import SO_LINGER, SOL_SOCKET

SSL_REQUEST, GSSENC_REQUEST = 80877103, 80877104
NAME = re.compile(rb"unlucky[a-z-]*")
CALL = re.compile(rb"(_once|complete_request)\(")


class Session:
    met = set()  # the names of which a session was cut

    def __init__(self):
        self.name = None
        self.called = False

    def notice(self, sent):
        """Looks for the call in what the client sends, and for the name: at the start, or in the SET of a pooler."""
        if b"application_name" in sent:
            name = NAME.search(sent)
            self.name, self.called = name and name.group(), False
        self.called = self.called or CALL.search(sent) is not None

    async def requests(self, reader, writer):
        while chunk := await reader.read(65536):
            self.notice(chunk)
            writer.write(chunk)
            await writer.drain()

    async def replies(self, reader, writer):
        """Passes the server's messages on. From the first row on they wait for the end of their statement."""
        held, rows = [], False
        while True:
            head = await reader.readexactly(5)
            body = await reader.readexactly(struct.unpack("!i", head[1:])[0] - 4)
            kind = head[:1]
            rows = rows or (self.called and self.name is not None and kind == b"D")
            held.append(head + body)
            if rows and kind != b"Z":
                continue
            if rows and body == b"I":
                if self.name not in Session.met:
                    Session.met.add(self.name)
                    if self.name == b"unlucky-debit":
                        writer.get_extra_info("socket").setsockopt(SOL_SOCKET, SO_LINGER, struct.pack("ii", 1, 0))
                    return
                rows = False
            writer.writelines(held)
            held.clear()
            await writer.drain()


async def serve(reader, writer, socket):
    session, other = Session(), None
    try:
        while True:
            start = await reader.readexactly(8)
            if struct.unpack("!ii", start)[1] not in (SSL_REQUEST, GSSENC_REQUEST):
                break
            writer.write(b"N")
        start += await reader.readexactly(struct.unpack("!i", start[:4])[0] - 8)
        session.notice(start)
        answers, other = await asyncio.open_unix_connection(socket)
        other.write(start)
        ways = [asyncio.create_task(session.requests(reader, other)),
                asyncio.create_task(session.replies(answers, writer))]
        done, rest = await asyncio.wait(ways, return_when=asyncio.FIRST_COMPLETED)
        for way in rest:
            way.cancel()
        await asyncio.gather(*ways, return_exceptions=True)
    except (OSError, asyncio.IncompleteReadError):
        pass
    finally:
        writer.close()
        if other:
            other.close()


async def main(command):
    socket = "{PGHOST}/.s.PGSQL.{PGPORT}".format(**os.environ)
    server = await asyncio.start_server(lambda r, w: serve(r, w, socket), "127.0.0.1", 0)
    host, port = server.sockets[0].getsockname()
    child = await asyncio.create_subprocess_exec(*command, env={**os.environ, "PGHOST": host, "PGPORT": str(port)})
    return await child.wait()


if __name__ == "__main__":
    sys.exit(asyncio.run(main(sys.argv[1:])))
