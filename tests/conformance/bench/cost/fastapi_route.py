"""The FastAPI application, with an AsyncSession on psycopg. See processes.py."""

import json
import os
from typing import Annotated

from by_hand import fingerprint, statements
from fastapi import Depends, FastAPI, Request, Response
from sqlalchemy import text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

SQL = {name: text(statement) for name, statement in statements(r"(:p\1)").items()}
app, engine = FastAPI(), create_async_engine("postgresql+psycopg://")
autocommit = engine.execution_options(isolation_level="AUTOCOMMIT")
is_attempt = os.environ["CALL"] == "attempt_mode"


async def get_session():
    async with AsyncSession(engine) as session:
        yield session


async def customer():
    return "ada"


Session, Customer = Annotated[AsyncSession, Depends(get_session)], Annotated[str, Depends(customer)]


async def row(database, name, *values):
    return (await database.execute(SQL[name], {f"p{number}": it for number, it in enumerate(values, 1)})).one()


async def create(order: dict, session: Session, _: Customer):
    (number,) = await row(session, "insert", order["item"])
    await session.commit()
    return {"id": number}


async def identify(request):
    return request.headers["Idempotency-Key"], fingerprint(request.method, request.url.path, await request.body())


async def transaction_by_hand(order: dict, session: Session, _: Customer, request: Request):
    key, sent = await identify(request)
    state, response = await row(session, "reserve", key, sent)
    if state == "acquired":
        response = json.dumps({"id": (await row(session, "insert", order["item"]))[0]})
        await row(session, "complete", key, response)
    await session.commit()
    return Response(response, 201, media_type="application/json")


async def commit(*call):
    async with autocommit.connect() as connection:
        return await row(connection, *call)


async def attempt_by_hand(order: dict, session: Session, customer: Customer, request: Request):
    key, sent = await identify(request)
    state, response, token, _ = await commit("begin_attempt", key, sent)
    if state == "acquired":
        response = json.dumps(await create(order, session, customer))
        await commit("complete_attempt", key, token, response)
    return Response(response, 201, media_type="application/json")


if "BY_HAND" in os.environ:
    app.post("/orders")(attempt_by_hand if is_attempt else transaction_by_hand)
else:
    from pg_idempotency.fastapi import Idempotency

    idempotent = Idempotency(session=get_session, scope=customer)
    idempotent.init_app(app)
    if is_attempt:
        app.post("/orders", status_code=201)(idempotent(mode="attempt")(create))
    else:
        app.post("/orders", status_code=201, dependencies=[idempotent(mode="transaction")])(create)
