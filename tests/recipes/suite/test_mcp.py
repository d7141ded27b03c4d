"""examples/mcp, with the SDK's client and its Streamable HTTP transport."""

import asyncio
import socket
import threading
import uuid
from contextlib import asynccontextmanager

import httpx2
import order_client
import order_tools
import pytest
import uvicorn
from faults import PATIENCE, count, failing, lost_commit_reply, paused, until, waiting
from manual import ROOT, Recipe
from mcp import Client
from mcp.client.streamable_http import streamable_http_client
from mcp.server.auth.provider import AccessToken
from mcp.server.auth.settings import AuthSettings
from receipt_tool import Receipts


class Verifier:
    async def verify_token(self, token):
        return AccessToken(token=token, client_id="agent", scopes=[], subject=None if token == "nobody" else token)


@pytest.fixture
def receipts():
    """Its mail service records each call in `sent`, and responds when `responding` is set."""

    async def mail(customer, order_id):
        receipts.sent.append((customer, order_id))
        await asyncio.to_thread(receipts.responding.wait, PATIENCE)
        return "message-1"

    receipts = Receipts(mail)
    receipts.sent, receipts.responding, receipts.canceled = [], threading.Event(), threading.Event()
    return receipts


@pytest.fixture
def session(database, receipts):
    """Returns a function that opens a user's session."""
    Recipe(ROOT / "examples/mcp/README.md", "Run it").define(database)
    listener = socket.create_server(("127.0.0.1", 0))
    url = f"http://127.0.0.1:{listener.getsockname()[1]}/mcp"
    auth = AuthSettings(issuer_url=url, resource_server_url=url, validate_token_resource=False)
    tools = order_tools.create_server(Verifier(), auth)

    @tools.tool()
    async def send_receipt(order_id: int) -> str:
        try:
            return await receipts.send_receipt(order_id)
        except asyncio.CancelledError:
            receipts.canceled.set()
            raise

    tools.add_tool(receipts.drain)
    app = tools.streamable_http_app()
    server = uvicorn.Server(uvicorn.Config(app, log_level="error", timeout_graceful_shutdown=1))
    thread = threading.Thread(target=server.run, args=[[listener]], daemon=True)
    thread.start()
    until(lambda: server.started)

    @asynccontextmanager
    async def session(user="ada"):
        async with httpx2.AsyncClient(headers={"Authorization": f"Bearer {user}"}, timeout=PATIENCE) as http:
            async with Client(streamable_http_client(url, http_client=http)) as client:
                yield client

    yield session
    server.should_exit = True
    thread.join()


async def draft(session):
    async with session() as client:
        return (await client.call_tool("draft_order", {"item": "lamp", "quantity": 1})).content[0].text


async def place(session, draft_id, user="ada"):
    async with session(user) as client:
        return await order_client.place_order(client, draft_id, timeout=PATIENCE)


@pytest.mark.parametrize("at_commit", [False, True])
def test_client_times_out_and_retries(database, session, at_commit):
    async def scenario():
        draft_id = await draft(session)
        with paused(database, "orders", at_commit) as resume:
            async with session() as client:
                with pytest.raises(TimeoutError):
                    await order_client.place_order(client, draft_id, timeout=0.2, tries=2)
            retries = [asyncio.create_task(place(session, draft_id)) for _ in range(2)]
            await asyncio.to_thread(until, lambda: waiting(database) >= 2)
            resume()
            await asyncio.gather(*retries)
        return await place(session, draft_id)

    assert asyncio.run(scenario()).structured_content["already_placed"]
    assert count(database, "orders") == 1


def test_call_to_another_service_outlasts_its_client(database, session, receipts):
    async def scenario():
        await place(session, await draft(session))
        async with session("bob") as client:
            assert (await client.call_tool("send_receipt", {"order_id": 1})).is_error
        async with session() as client:
            first = asyncio.create_task(client.call_tool("send_receipt", {"order_id": 1}))
            await asyncio.to_thread(until, lambda: receipts.sent)
            first.cancel()  # The client tells the server, as it does after a timeout.
            await asyncio.to_thread(until, receipts.canceled.is_set)
            assert "is being sent" in (await client.call_tool("send_receipt", {"order_id": 1})).content[0].text
            receipts.responding.set()
            await client.call_tool("drain")
            return await client.call_tool("send_receipt", {"order_id": 1})

    assert (asyncio.run(scenario()).content[0].text, receipts.sent) == ("message-1", [("ada", 1)])


def test_failed_work_then_lost_reply(database, session):
    draft_id = asyncio.run(draft(session))
    for fault, orders in (failing(database, "orders"), 0), (lost_commit_reply(), 1):
        with fault:
            result = asyncio.run(place(session, draft_id))
        assert result.is_error and "same draft_id" in result.content[0].text and count(database, "orders") == orders
    assert asyncio.run(place(session, draft_id)).structured_content["already_placed"]
    database.execute("DELETE FROM idempotency.idempotency_record")  # As after a purge.
    assert asyncio.run(place(session, draft_id)).is_error and count(database, "orders") == 1


def test_only_a_users_own_drafts_are_keys(database, session):
    async def scenario():
        drafts = [await draft(session) for _ in range(2)]
        for draft_id, user in (drafts[0], "bob"), (drafts[0], "nobody"), (str(uuid.uuid4()), "ada"), ("key-1", "ada"):
            assert (await place(session, draft_id, user)).is_error
        # Both sessions send the same JSON-RPC request IDs.
        return [(await place(session, each)).structured_content for each in [*drafts, drafts[0].upper()]]

    assert [(each["order_id"], each["already_placed"]) for each in asyncio.run(scenario())] == [
        (1, False),
        (2, False),
        (1, True),
    ]
