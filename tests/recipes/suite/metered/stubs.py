"""What a user would write, with the real SDKs. PROVIDERS is the URL of the mocks, and demo has the example's stubs."""

import os

import demo
from database import Session
from demo import CALL_SECONDS, HIGHEST_COST, PRICES, Payment, cancel_order, create_order  # noqa: F401
from fastapi import Request
from openai import AsyncOpenAI
from problems import Problem
from sqlalchemy import text

IS_DEMO = False
MOCKS = os.environ["PROVIDERS"]
completions = AsyncOpenAI(api_key="test", base_url=MOCKS, max_retries=0).chat.completions


async def authenticate(request: Request, session: Session):
    query = text("SELECT account_id FROM app_user WHERE id::text = :id")
    if account := await session.scalar(query, {"id": request.headers.get("Authorization")}):
        return account
    raise Problem(401, "unauthenticated", "unknown token")


async def verified_payment(body, headers):
    import stripe  # Most tests do not need it, and it delays the start.

    http = stripe.HTTPXClient()
    client = stripe.StripeClient("sk_test", base_addresses={"api": MOCKS}, http_client=http, max_network_retries=0)
    try:
        event = client.construct_event(body, headers.get("Stripe-Signature", ""), "whsec_test")
    except stripe.SignatureVerificationError:
        raise Problem(400, "invalid_signature", "the signature is not valid") from None
    intent = event.data.object
    # The changelog's step for a shop whose earlier top-ups have a session's ID.
    if event.type == "payment_intent.succeeded" and "by_session" in intent.metadata:
        [session] = (await client.v1.checkout.sessions.list_async({"payment_intent": intent.id})).data
        return Payment(session.id, int(session.metadata["account"]), int(session.metadata["credits"]))
    return await demo.verified_payment(body, {"signature": "demo"})


async def generate(prompt):
    if len(prompt) > 100:
        raise Problem(400, "invalid_request", "the prompt is too long")
    messages, estimate = [{"role": "user", "content": prompt}], 1
    stream = await completions.create(
        model="mock", messages=messages, stream=True, stream_options={"include_usage": True}
    )
    async with stream:
        async for chunk in stream:
            if chunk.usage:
                yield "", chunk.usage.total_tokens / 2
                return
            piece = chunk.choices[0].delta.content or ""
            estimate += bool(piece)
            yield piece, estimate
    raise RuntimeError("the stream ended early")
