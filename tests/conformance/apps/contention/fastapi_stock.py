"""One handler in both modes, for test_contention.py. DRIVER and HANDLER select the set-up."""

import asyncio
import logging
import os
from typing import Annotated, Any

from fastapi import Depends, FastAPI
from fastapi.security import HTTPBearer
from pg_idempotency.fastapi import Idempotency
from sqlalchemy import create_engine, orm, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine

logging.basicConfig()
HANDLER = os.environ["HANDLER"]
SELL = text("UPDATE stock SET sold = sold + 1 WHERE customer = :customer")
engine = (create_async_engine if HANDLER == "async" else create_engine)(
    f"postgresql+{os.environ['DRIVER']}://", pool_size=5, max_overflow=0, pool_timeout=100
)


def sync_session():
    with orm.Session(engine) as session:
        yield session


async def async_session():
    async with AsyncSession(engine) as session:
        yield session


async def current_customer(token: Annotated[Any, Depends(HTTPBearer())]):
    return token.credentials


get_session = async_session if HANDLER == "async" else sync_session
Session = Annotated[Any, Depends(get_session)]
Customer = Annotated[str, Depends(current_customer)]


async def asynchronous(session: Session, customer: Customer) -> dict[str, int]:
    await session.execute(SELL, {"customer": customer})
    await session.commit()
    return {"sold": 1}


# FastAPI validates the result of such a handler in one of its shared threads.
def threaded(session: Session, customer: Customer) -> dict[str, int]:
    session.execute(SELL, {"customer": customer})
    session.commit()
    return {"sold": 1}


async def blocking(session: Session, customer: Customer) -> dict[str, int]:
    return threaded(session, customer)


async def awaiting(session: Session, customer: Customer) -> dict[str, int]:
    result = threaded(session, customer)
    await asyncio.sleep(0.001)
    return result


async def executor(session: Session, customer: Customer) -> dict[str, int]:
    result = await asyncio.to_thread(threaded, session, customer)
    return await asyncio.to_thread(dict, result)


HANDLERS = {"async": asynchronous, "def": threaded, "blocking": blocking, "awaiting": awaiting, "executor": executor}
handler = HANDLERS[HANDLER]
app = FastAPI()
idempotent = Idempotency(session=get_session, scope=current_customer)
idempotent.init_app(app)
app.post("/probe/patient/1", status_code=201, dependencies=[idempotent(mode="transaction")])(handler)
app.post("/probe/attempt_default/1", status_code=201)(idempotent(mode="attempt")(handler))
