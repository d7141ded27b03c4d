"""An MCP tool that calls another service, and finishes that call even if its client times out."""

import asyncio
from collections.abc import Awaitable, Callable

from mcp.server.mcpserver.exceptions import ToolError
from order_tools import current_customer
from pg_idempotency import InProgressError, OutcomeUnknownError, aio
from psycopg import AsyncConnection

ORDER = "SELECT FROM orders WHERE customer = %s AND order_id = %s"


class Receipts:
    """`mail(customer, order_id)` sends a receipt, and returns the ID of the message. If the mail service certainly
    did nothing, it must raise `NotPerformedError`, so that the next call tries again.

    Register the tool with `server.add_tool(receipts.send_receipt)`, and await `receipts.drain()` at shutdown.
    """

    def __init__(self, mail: Callable[[str, int], Awaitable[str]]) -> None:
        self.mail = mail
        self.running: set[asyncio.Task[str]] = set()  # The event loop keeps only weak references to tasks.

    async def send_receipt(self, order_id: int) -> str:
        """Mails the receipt of an order. After a timeout, call it again; that never sends a second one."""
        task = asyncio.create_task(self._send(current_customer(), order_id))
        self.running.add(task)
        task.add_done_callback(self.running.discard)
        # The SDK cancels the tool when its client times out, which would leave the outcome unknown.
        return await asyncio.shield(task)

    async def _send(self, customer: str, order_id: int) -> str:
        # The task owns its connection, which the canceled tool would close.
        async with await AsyncConnection.connect(autocommit=True) as connection:
            if not (await connection.execute(ORDER, [customer, order_id])).rowcount:
                raise ToolError("There is no such order.")
            try:
                outcome = await aio.attempt(
                    connection, customer, "send-receipt:v1", str(order_id), {}, lambda _: self.mail(customer, order_id)
                )
            except InProgressError as error:
                raise ToolError("The receipt is being sent. Call send_receipt again in a few seconds.") from error
            except OutcomeUnknownError as error:
                raise ToolError("The receipt may have been sent. Do not retry; tell the user.") from error
        return str(outcome.response)

    async def drain(self) -> None:
        """Await this when the application shuts down, because the server does not know these tasks."""
        await asyncio.gather(*self.running, return_exceptions=True)
