"""The Python package's set-ups. Each takes an order and an exit stack, and returns what `attempt` gets."""

import os
from functools import partial

import asyncpg
import psycopg
import psycopg2
from django import setup
from django.conf import settings
from django.db import connections
from sqlalchemy import NullPool, StaticPool, create_engine, event
from sqlalchemy.ext.asyncio import AsyncSession, create_async_engine
from sqlalchemy.orm import Session, scoped_session, sessionmaker

# Tracing libraries put such a comment before each statement.
COMMENT = "/*service='shop'*/ "
# This role's transactions are read-only by default.
READER = "&user=reader"
DATABASE = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
POOLED_DATABASE = DATABASE | {"ENGINE": "dj_db_conn_pool.backends.postgresql"}
settings.configure(DATABASES={"default": DATABASE, "pooled": POOLED_DATABASE})
setup()


def plain(order, cleanup, connect, **options):
    connection = connect(host=order.host, **options)
    cleanup.callback(connection.close)
    return connection


def psycopg_writable_by_option(order, cleanup):
    connection = plain(order, cleanup, psycopg.connect, user="reader")
    connection.read_only = False
    return connection


async def plain_async(order, cleanup, connect):
    connection = await connect(host=order.host)
    cleanup.push_async_callback(connection.close)
    return connection


def engine(order, cleanup, driver="psycopg", query="", **options):
    engine = create_engine(f"postgresql+{driver}://?host={order.host}{query}", use_native_hstore=False, **options)
    cleanup.callback(engine.dispose)
    for connection in [engine.connect() for _ in range(order.connections)]:
        connection.close()
    return engine


def session(order, cleanup, **options):
    return Session(engine(order, cleanup, **options))


def connection(order, cleanup, **options):
    return cleanup.enter_context(engine(order, cleanup, **options).connect())


def session_with_comments(order, cleanup):
    def comment(connection, cursor, statement, parameters, *_):
        return COMMENT + statement, parameters

    event.listen(bind := engine(order, cleanup), "before_cursor_execute", comment, retval=True)
    return Session(bind)


def writable_by_hook(session):
    event.listen(session, "after_begin", lambda _, __, it: it.exec_driver_sql("SET TRANSACTION READ WRITE"))
    return session


def session_with_replica(order, cleanup):
    primary = engine(order, cleanup)
    replica = create_engine(f"postgresql+psycopg://?host={os.environ['STANDBY_HOST']}&port={os.environ['SERVER_PORT']}")
    cleanup.callback(replica.dispose)

    class RoutingSession(Session):
        def get_bind(self, *_, **__):
            return primary if self.in_transaction() else replica

    return RoutingSession()


async def async_engine(order, cleanup, driver="asyncpg", query=""):
    engine = create_async_engine(f"postgresql+{driver}://?host={order.host}{query}")
    cleanup.push_async_callback(engine.dispose)
    for connection in [await engine.connect() for _ in range(order.connections)]:
        await connection.close()
    return engine


async def async_session(order, cleanup, **options):
    return AsyncSession(await async_engine(order, cleanup, **options))


async def async_connection(order, cleanup):
    return await cleanup.enter_async_context((await async_engine(order, cleanup)).connect())


async def async_writable_by_hook(order, cleanup):
    session = await async_session(order, cleanup, query=READER)
    writable_by_hook(session.sync_session)
    return session


def django(order, cleanup, alias="default", **options):
    connection = connections[alias]
    connection.settings_dict.update(HOST=order.host, OPTIONS=options)
    cleanup.callback(connection.close_pool)
    cleanup.callback(connection.close)
    if "pool" in options:
        connection.pool.open(wait=True)
    if order.connections:
        connection.ensure_connection()
    return connection


def django_pool(order, cleanup):
    return django(order, cleanup, pool={"min_size": order.connections, "max_size": 2, "timeout": order.pool_timeout})


def django_with_comments(order, cleanup):
    connection = django(order, cleanup)
    cleanup.enter_context(connection.execute_wrapper(lambda execute, sql, *rest: execute(COMMENT + sql, *rest)))
    return connection


SYNCHRONOUS = {
    "psycopg": partial(plain, connect=psycopg.connect),
    "psycopg-writable-by-option": psycopg_writable_by_option,
    "psycopg2": partial(plain, connect=psycopg2.connect),
    "sqlalchemy": session,
    "sqlalchemy-psycopg2": partial(session, driver="psycopg2"),
    "sqlalchemy-connection": connection,
    "sqlalchemy-scoped": lambda *given: scoped_session(sessionmaker(engine(*given))),
    "sqlalchemy-pool-of-one": partial(session, pool_size=1, max_overflow=0),
    "sqlalchemy-null-pool": partial(session, poolclass=NullPool),
    "sqlalchemy-static-pool": partial(session, poolclass=StaticPool),
    "sqlalchemy-comments": session_with_comments,
    "sqlalchemy-writable-by-hook": lambda *given: writable_by_hook(session(*given, query=READER)),
    "sqlalchemy-writable-by-hook-on-connection": lambda *given: writable_by_hook(
        Session(connection(*given, query=READER))
    ),
    "sqlalchemy-writable-by-option": partial(session, query=READER, execution_options={"postgresql_readonly": False}),
    "sqlalchemy-replica": session_with_replica,
    "django": django,
    "django-pool": django_pool,
    "django-db-connection-pool": partial(django, alias="pooled"),
    "django-server-side-binding": partial(django, server_side_binding=True),
    "django-comments": django_with_comments,
}
ASYNCHRONOUS = {
    "psycopg-async": partial(plain_async, connect=psycopg.AsyncConnection.connect),
    "asyncpg": partial(plain_async, connect=asyncpg.connect),
    "sqlalchemy-async": async_session,
    "sqlalchemy-async-psycopg": partial(async_session, driver="psycopg"),
    "sqlalchemy-async-connection": async_connection,
    "sqlalchemy-async-writable-by-hook": async_writable_by_hook,
}
