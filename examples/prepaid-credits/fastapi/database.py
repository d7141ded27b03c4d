"""The connection pools, which read the PG* environment variables, and the calls of the credits' SQL functions."""

from collections.abc import AsyncIterator
from typing import Annotated, Any

import psycopg
from fastapi import Depends
from pg_idempotency.errors import InsufficientBalanceError, InvalidArgumentError, classify
from problems import Problem
from sqlalchemy import text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.ext.asyncio import AsyncSession, async_sessionmaker, create_async_engine

URL = "postgresql+psycopg://"
new_session = async_sessionmaker(create_async_engine(URL, pool_pre_ping=True))
# Separate, or a customer who keeps the other pool busy could make a settlement fail, and get the output for free.
settlement_engine = create_async_engine(URL, pool_pre_ping=True, pool_size=4, max_overflow=0)


async def get_session() -> AsyncIterator[AsyncSession]:
    async with new_session() as session:
        yield session


Session = Annotated[AsyncSession, Depends(get_session)]


async def value(session: AsyncSession, query: str, **values: object) -> Any:
    """Returns a query's only value. Raises a Problem for the errors that a customer can cause."""
    try:
        return await session.scalar(text(query), values)
    except DBAPIError as error:
        if problem := _to_problem(error):
            raise problem from error
        raise


def _to_problem(error: DBAPIError) -> Problem | None:
    known = classify(error)
    constraint = error.orig.diag.constraint_name if isinstance(error.orig, psycopg.Error) else None
    # The foreign key rejects the debit of a customer without an account.
    if isinstance(known, InsufficientBalanceError) or constraint == "request_result_account_id_fkey":
        return Problem(402, "insufficient_credits", "the balance is too low; top up, and retry")
    if constraint == "no_such_purchase":
        return Problem(404, "no_such_purchase", "no such purchase")
    if constraint == "hold_once_per_call":
        return Problem(410, "already_charged", "this call was charged, but its output is not stored; use a new key")
    return Problem(400, "invalid_request", str(known)) if isinstance(known, InvalidArgumentError) else None
