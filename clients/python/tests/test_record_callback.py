"""Neither the expiry of objects nor a check makes an attempt unknown from inside `record`."""

import asyncio
from contextlib import suppress
from uuid import uuid4

import pytest
from callback_objects import ROW_LOCK, Card, Wallet
from pg_idempotency import aio
from sqlalchemy import select, text, update
from sqlalchemy.ext.asyncio import AsyncSession
from sqlalchemy.orm import selectinload
from test_callbacks import RESET
from test_core import async_engine, subject  # noqa: F401
from werkzeug.datastructures import MultiDict

# ruff: noqa: F811
CREDIT = "UPDATE wallet SET balance = balance + 10"


@pytest.fixture
def recorded(database):
    """Returns the result of `service(session, wallet)`, which runs in `record` after the wallet was loaded."""

    async def run(service):
        results = []

        async def charge(_):
            return 1

        async def record(session, _):
            wallet = await session.get(Wallet, 1, options=[selectinload(Wallet.cards)])
            results.append(await service(session, wallet))

        async with AsyncSession(async_engine("asyncpg")) as session:
            outcome = await aio.attempt(session, uuid4().hex, "charge:v1", "k", {}, charge, record=record)
        assert outcome.state == "completed"
        return results[0]

    database.execute(RESET)
    return lambda service: asyncio.run(run(service))


def test_update_of_another_row_leaves_no_stale_value(recorded):
    async def service(session, wallet):
        await session.execute(text(CREDIT))
        await session.commit()
        await session.execute(update(Wallet).where(Wallet.id == 2).values(name="other"))
        return await session.run_sync(lambda _: wallet.balance)

    assert recorded(service) == 10


def test_object_is_readable_after_commits_and_queries(recorded):
    async def service(session, wallet):
        for _ in range(2):
            await session.commit()
            await session.scalar(select(wallet.id))
        return wallet.balance, wallet.cards[0].name

    assert recorded(service) == (0, "first")


@pytest.mark.parametrize(
    "load",
    [
        lambda session, wallet: session.scalar(ROW_LOCK.where(Wallet.id == wallet.id)),
        lambda session, wallet: session.get(Wallet, wallet.id),
        lambda session, wallet: session.refresh(wallet),
        lambda session, wallet: session.scalar(update(Wallet).values(name="new").returning(Wallet)),
    ],
    ids=["query", "get", "refresh", "returning"],
)
def test_load_replaces_the_values_that_were_read(recorded, database, load):
    async def service(session, wallet):
        await session.commit()
        before = wallet.balance
        database.execute(CREDIT)
        await load(session, wallet)
        return before, wallet.balance

    assert recorded(service) == (0, 10)


def test_attribute_is_loaded_where_that_is_possible(recorded, database):
    async def service(session, wallet):
        await session.commit()
        database.execute(CREDIT)
        return await session.run_sync(lambda _: wallet.balance)

    assert recorded(service) == 10


def test_update_statement_changes_the_object(recorded):
    async def service(session, wallet):
        await session.commit()
        await session.execute(update(Wallet).where(Wallet.id == 1).values(name="paid"))
        return wallet.name

    assert recorded(service) == "paid"


def test_changes_after_a_commit_are_stored(recorded, database):
    async def service(session, wallet):
        await session.commit()
        wallet.balance += 1
        wallet.cards.append(Card(id=2))
        await session.scalar(select(1))

    recorded(service)
    assert database.execute("SELECT balance FROM wallet JOIN card ON wallet_id = 1").fetchall() == [(1,), (1,)]


def test_parent_is_found_in_the_session(recorded):
    async def service(session, wallet):
        card = wallet.cards[0]
        await session.commit()
        return card.wallet is wallet

    assert recorded(service)


def test_object_is_readable_after_a_failed_block(recorded):
    async def service(session, wallet):
        with suppress(LookupError):
            async with session.begin():
                raise LookupError
        return wallet.balance

    assert recorded(service) == 0


def test_object_is_readable_after_the_commit_of_an_inner_callback(recorded):
    async def service(session, wallet):
        await aio.consume(session, "inner", uuid4().hex, None, lambda _: session.commit())
        return wallet.balance

    assert recorded(service) == 0


def repeats_names(subject):
    for key in "None", "invoice-null", "invoice-null":
        subject.once(lambda _: 1, key=key)
        subject.call("consume", key, None, lambda _: None)


def omits_commit_on_another_connection(subject):
    other = type(subject)(subject.kind, subject.database, subject.runner)
    other.execute("SELECT 1")
    other.once(lambda _: 1)
    other.call("consume", "k", None, lambda _: None)
    other.wait(other.connection.close())


def passes_a_form(subject):
    subject.once(lambda _: 1, MultiDict([("a", 1), ("a", 2)]), key="form")


def unlocks_an_earlier_lock_in_a_savepoint(subject):
    def unlock(_):
        subject.write()
        for sql in "SAVEPOINT s", "SELECT pg_advisory_unlock(7)", "RELEASE s":
            subject.execute(sql)

    unlock(None)
    subject.once(unlock, key="unlock")


def holds_a_lock(subject):
    subject.execute("SELECT pg_advisory_lock(8)")
    subject.write()
    subject.execute("SELECT pg_advisory_unlock(8)")


@pytest.mark.parametrize("subject", ["psycopg2", "asyncpg", "django", "sqlalchemy session"], indirect=True)
@pytest.mark.parametrize(
    "service",
    [
        repeats_names,
        omits_commit_on_another_connection,
        passes_a_form,
        unlocks_an_earlier_lock_in_a_savepoint,
        holds_a_lock,
    ],
)
def test_check_keeps_the_outcome(subject, service):
    if subject.kind == "django" and service is omits_commit_on_another_connection:
        pytest.skip("a thread has one connection")
    assert subject.attempt(lambda _: 1, record=lambda *_: service(subject)).state == "completed"
