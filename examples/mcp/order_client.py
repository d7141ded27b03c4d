"""The client's side: a tool call that is sent again, with the same arguments, after a timeout."""

from mcp import Client, MCPError
from mcp.types import REQUEST_TIMEOUT, CallToolResult


async def place_order(client: Client, draft_id: str, timeout: float = 10, tries: int = 5) -> CallToolResult:
    """Waits `timeout` seconds for each try. After TimeoutError, the outcome is unknown, so keep `draft_id`."""
    for _ in range(tries):
        try:
            return await client.call_tool("place_order", {"draft_id": draft_id}, read_timeout_seconds=timeout)
        except MCPError as error:
            if error.code != REQUEST_TIMEOUT:
                raise
    raise TimeoutError("the order may have been placed; retry later with the same draft_id")
