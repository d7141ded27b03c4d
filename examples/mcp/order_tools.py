"""MCP tools that place each order once, however often an agent retries. README.md has the tables."""

from typing import Any
from uuid import UUID

from mcp.server.auth.middleware.auth_context import get_access_token
from mcp.server.auth.provider import TokenVerifier
from mcp.server.auth.settings import AuthSettings
from mcp.server.mcpserver import MCPServer
from mcp.server.mcpserver.exceptions import ToolError
from mcp.types import ToolAnnotations
from pg_idempotency import InProgressError, aio
from psycopg import AsyncConnection, OperationalError

DRAFT = "INSERT INTO draft (customer, item, quantity) VALUES (%s, %s, %s) RETURNING draft_id::text"
PLACE = """
    WITH placed AS (DELETE FROM draft WHERE customer = %s AND draft_id = %s RETURNING customer, item, quantity)
    INSERT INTO orders (customer, item, quantity) SELECT * FROM placed RETURNING order_id
"""


def current_customer() -> str:
    """Returns the scope. It comes from the access token, because a session ID changes when the client reconnects."""
    token = get_access_token()
    if token is None or not token.subject:
        raise ToolError("The access token names no user. Sign in first.")
    return token.subject


async def draft_order(item: str, quantity: int) -> str:
    """Prepares an order and returns its draft_id. Nothing is ordered until you call place_order."""
    async with await AsyncConnection.connect() as connection:
        [(draft_id,)] = await (await connection.execute(DRAFT, [current_customer(), item, quantity])).fetchall()
        return str(draft_id)


async def place_order(draft_id: UUID) -> dict[str, Any]:
    """Places a drafted order. After a timeout or an error, call it again with the same draft_id; that never orders
    twice. Do not draft the order again."""
    customer = current_customer()

    async def place(connection: AsyncConnection) -> dict[str, int]:
        row = await (await connection.execute(PLACE, [customer, draft_id])).fetchone()
        if row is None:
            raise ToolError("There is no such draft. Check the user's orders before you draft another.")
        return {"order_id": row[0]}

    try:
        async with await AsyncConnection.connect() as connection:
            outcome = await aio.once(
                connection, customer, "place-order:v1", str(draft_id), {}, place, commit=True, wait_timeout=5
            )
    except (InProgressError, OperationalError) as error:
        # The model decides what to do next from this text.
        raise ToolError("The order may have been placed. Call place_order again with the same draft_id.") from error
    return {**outcome.response, "already_placed": outcome.replayed}


def create_server(token_verifier: TokenVerifier, auth: AuthSettings) -> MCPServer:
    """Returns a server with both tools. The verifier must set each token's `subject` to the user's ID."""
    server = MCPServer("orders", token_verifier=token_verifier, auth=auth)
    server.add_tool(draft_order)
    server.add_tool(place_order, annotations=ToolAnnotations(idempotent_hint=True))
    return server
