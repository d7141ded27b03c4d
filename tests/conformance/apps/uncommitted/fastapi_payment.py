"""The example's payment, with a session whose commit does not end the transaction of its connection."""

from collections.abc import AsyncIterator

from fastapi_app import app, engine, get_session
from sqlalchemy.ext.asyncio import AsyncSession


async def joined_session() -> AsyncIterator[AsyncSession]:
    async with engine.begin() as connection, AsyncSession(connection) as session:
        yield session


app.dependency_overrides[get_session] = joined_session
