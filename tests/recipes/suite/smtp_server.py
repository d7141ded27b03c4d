"""An SMTP server, aiosmtpd, that requires TLS and a password, and fails at a chosen step."""

import asyncio
import socket
import ssl
import threading
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial

from aiosmtpd.smtp import SMTP, AuthResult, Envelope, LoginPassword, Session

COMMANDS = ["EHLO", "STARTTLS", "AUTH", "MAIL", "RCPT", "DATA"]
DROP, STALL = "drop", "stall"
USER, PASSWORD = "shop", "secret"


@dataclass
class Mailbox:
    """`faults` maps a step to DROP, STALL or a response. A step is a command, "greeting", "handshake" or "message"."""

    faults: dict[str, str] = field(default_factory=dict)
    failed_steps: set[str] = field(default_factory=set)
    accepted: list[Envelope] = field(default_factory=list)

    def fault(self, step: str) -> str | None:
        if step in self.faults:
            self.failed_steps.add(step)
        return self.faults.get(step)

    async def handle_DATA(self, server: SMTP, session: Session, envelope: Envelope) -> str:
        response = self.fault("message") or "250 OK"
        if not response.startswith(("4", "5")):
            self.accepted.append(envelope)
        return response


def authenticate(server: SMTP, session: Session, envelope: Envelope, method: str, login: LoginPassword) -> AuthResult:
    return AuthResult(success=login == (USER.encode(), PASSWORD.encode()), handled=False)


class Connection(SMTP):
    def __init__(self, mailbox: Mailbox, tls: ssl.SSLContext) -> None:
        self.mailbox = mailbox
        for command in *COMMANDS, "QUIT":
            setattr(self, f"smtp_{command}", partial(self.run, command, getattr(self, f"smtp_{command}")))
        required = {"require_starttls": True, "auth_required": True}
        super().__init__(mailbox, hostname="mail.test", tls_context=tls, authenticator=authenticate, **required)

    async def run(self, command: str, handle: Callable[[str], Awaitable[None]], argument: str) -> None:
        if fault := self.mailbox.fault(command):
            await self.push(fault)
        elif command == "STARTTLS" and (fault := self.mailbox.fault("handshake")):
            await self.push("220 Ready")
            await self._reader.read(65536)
            await self.push(fault)
        else:
            await handle(argument)

    async def push(self, status: str | bytes) -> None:
        if str(status).startswith(f"220 {self.hostname}"):
            status = self.mailbox.fault("greeting") or status
        if status == DROP:
            self.transport.abort()
        elif status != STALL:
            await super().push(status)


@contextmanager
def smtp_server(mailbox: Mailbox, port: int, tls: ssl.SSLContext) -> Iterator[None]:
    with asyncio.Runner() as runner, socket.create_server(("127.0.0.1", port)) as listener:
        loop = runner.get_loop()
        server = runner.run(loop.create_server(partial(Connection, mailbox, tls), sock=listener))
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        try:
            yield
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            server.close()
