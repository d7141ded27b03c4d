"""FastAPI with SQLAlchemy and asyncpg."""

from collections.abc import AsyncIterator
from functools import partial
from typing import Annotated, Any

from anyio import from_thread
from fastapi import Body, Depends, FastAPI, Request
from fastapi.concurrency import run_in_threadpool
from fastapi.responses import JSONResponse
from fastapi.security import HTTPAuthorizationCredentials, HTTPBearer
from mail import send_invitation
from payments.handler import pay
from pg_idempotency.fastapi import Idempotency, current_attempt
from sqlalchemy import func, select, text
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import DeclarativeBase, Mapped, mapped_column

engine = create_async_engine("postgresql+asyncpg://", pool_size=10, max_overflow=0)


class Base(DeclarativeBase):
    pass


class Order(Base):
    __tablename__ = "orders"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    item: Mapped[str]


class Invitation(Base):
    __tablename__ = "invitations"
    id: Mapped[int] = mapped_column(primary_key=True)
    customer: Mapped[str]
    email: Mapped[str]


async def get_session() -> AsyncIterator[AsyncSession]:
    async with AsyncSession(engine, expire_on_commit=False) as session:
        yield session


async def current_customer(token: Annotated[HTTPAuthorizationCredentials, Depends(HTTPBearer())]) -> str:
    """Stands in for real authentication: the bearer token is the customer's name."""
    return token.credentials


Session = Annotated[AsyncSession, Depends(get_session)]
Customer = Annotated[str, Depends(current_customer)]

app = FastAPI()
idempotent = Idempotency(session=get_session, scope=current_customer)
idempotent.init_app(app)


@app.post("/orders", status_code=201, dependencies=[idempotent(mode="transaction")])
async def create_order(item: Annotated[str, Body(embed=True)], customer: Customer, session: Session) -> dict[str, int]:
    order = Order(customer=customer, item=item)
    session.add(order)
    await session.commit()
    return {"id": order.id}


@app.post("/invitations", status_code=201)
@idempotent(mode="attempt", operation="app:v1")
async def invite(email: Annotated[str, Body(embed=True)], customer: Customer, session: Session) -> dict[str, int]:
    invitation = Invitation(customer=customer, email=email)
    session.add(invitation)
    await session.commit()
    await run_in_threadpool(send_invitation, email)
    return {"id": invitation.id}


def commit(session: AsyncSession, function: str, *arguments: object) -> Any:
    """Runs in the handler's thread. The session belongs to the event loop."""
    call = select(text("*")).select_from(getattr(func, function)(*arguments))
    row = from_thread.run(session.execute, call).first()
    from_thread.run(session.commit)
    return row


@app.post("/payments")
@idempotent(mode="attempt", operation="charge:v1", required=True)
def create_payment(
    body: Annotated[dict[str, Any], Body()], request: Request, customer: Customer, session: Session
) -> JSONResponse:
    attempt = current_attempt(request)
    return JSONResponse(*pay(attempt, partial(commit, session), customer, body))
