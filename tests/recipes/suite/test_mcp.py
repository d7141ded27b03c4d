"""examples/mcp, with the SDK's client and its Streamable HTTP transport."""

import asyncio
import socket
import threading
import uuid
from contextlib import asynccontextmanager
from typing import NamedTuple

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

FIRST_ORDER, SECOND_ORDER = 1, 2


class Mail(NamedTuple):
    customer: str
    order_id: int


class Verifier:
    async def verify_token(self, token):
        return AccessToken(token=token, client_id="agent", scopes=[], subject=None if token == "nobody" else token)


@pytest.fixture
def receipts():
    """Its mail service records each call in `sent`, and responds when `responding` is set."""

    async def mail(customer, order_id):
        receipts.sent.append(Mail(customer, order_id))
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
        return text(await client.call_tool("draft_order", {"item": "lamp", "quantity": 1}))


async def place(session, draft_id, user="ada"):
    async with session(user) as client:
        return await order_client.place_order(client, draft_id, timeout=PATIENCE)


async def request_receipt(client):
    return await client.call_tool("send_receipt", {"order_id": FIRST_ORDER})


def text(result):
    return result.content[0].text


def assert_error(result, message):
    assert result.is_error
    assert message in text(result)


@pytest.fixture
def draft_id(session):
    return asyncio.run(draft(session))


@pytest.mark.parametrize("at_commit", [False, True])
def test_client_times_out_and_retries(database, session, draft_id, at_commit):
    async def scenario():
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


def test_call_to_another_service_outlasts_its_client(session, draft_id, receipts):
    async def scenario():
        await place(session, draft_id)
        async with session() as client:
            first = asyncio.create_task(request_receipt(client))
            await asyncio.to_thread(until, lambda: receipts.sent)
            first.cancel()  # The client tells the server, as it does after a timeout.
            await asyncio.to_thread(until, receipts.canceled.is_set)
            early_retry = await request_receipt(client)
            assert "is being sent" in text(early_retry)
            receipts.responding.set()
            await client.call_tool("drain")
            return await request_receipt(client)

    late_retry = asyncio.run(scenario())
    assert text(late_retry) == "message-1"
    assert receipts.sent == [Mail(customer="ada", order_id=FIRST_ORDER)]


def test_receipt_of_another_users_order_is_rejected(session, draft_id, receipts):
    async def scenario():
        await place(session, draft_id, user="ada")
        async with session("bob") as client:
            return await request_receipt(client)

    assert_error(asyncio.run(scenario()), "no such order")
    assert receipts.sent == []


def test_retry_after_failed_work_places_the_order(database, session, draft_id):
    with failing(database, "orders"):
        assert_error(asyncio.run(place(session, draft_id)), "same draft_id")
    assert count(database, "orders") == 0
    retry = asyncio.run(place(session, draft_id))
    assert not retry.structured_content["already_placed"]
    assert count(database, "orders") == 1


def test_retry_after_a_lost_commit_response_is_a_replay(database, session, draft_id):
    with lost_commit_reply():
        assert_error(asyncio.run(place(session, draft_id)), "same draft_id")
    assert count(database, "orders") == 1
    retry = asyncio.run(place(session, draft_id))
    assert retry.structured_content["already_placed"]
    assert count(database, "orders") == 1


def test_purged_key_places_no_second_order(database, session, draft_id):
    asyncio.run(place(session, draft_id))
    database.execute("DELETE FROM idempotency.idempotency_record")
    assert_error(asyncio.run(place(session, draft_id)), "no such draft")
    assert count(database, "orders") == 1


def test_only_its_user_can_place_a_draft(session, draft_id):
    assert_error(asyncio.run(place(session, draft_id, user="bob")), "no such draft")
    assert_error(asyncio.run(place(session, draft_id, user="nobody")), "names no user")
    by_its_user = asyncio.run(place(session, draft_id, user="ada"))
    assert by_its_user.structured_content == {"order_id": FIRST_ORDER, "already_placed": False}


@pytest.mark.usefixtures("draft_id")
def test_invented_key_is_rejected(database, session):
    assert_error(asyncio.run(place(session, str(uuid.uuid4()))), "no such draft")
    assert_error(asyncio.run(place(session, "key-1")), "valid UUID")
    assert count(database, "orders") == 0


def test_draft_id_alone_identifies_the_order(session, draft_id):
    other_draft_id = asyncio.run(draft(session))
    # All sessions send the same JSON-RPC request IDs.
    first = asyncio.run(place(session, draft_id))
    other = asyncio.run(place(session, other_draft_id))
    retry_in_upper_case = asyncio.run(place(session, draft_id.upper()))
    assert first.structured_content == {"order_id": FIRST_ORDER, "already_placed": False}
    assert other.structured_content == {"order_id": SECOND_ORDER, "already_placed": False}
    assert retry_in_upper_case.structured_content == {"order_id": FIRST_ORDER, "already_placed": True}
