"""Warnings about set-ups in which a request that holds locks can wait for a request that is blocked on them."""

import sys

from .._support.log import warn_once

_LOCKS_LAST = "in transaction mode, locks outlast the handler's commit, so concurrent requests can"


def report_event_loop(route: str, blocker: str) -> None:
    warn_once(
        f"{route}: a synchronous session runs on the event loop in {blocker}; {_LOCKS_LAST} freeze the process if "
        'anything is awaited before the real COMMIT; use that session only in def functions, or use mode="attempt"',
        "concurrent-requests-can-stall",
    )


def report_shared_threads(route: str) -> None:
    warn_once(
        f"{route}: the handler committed in a thread pool that requests share, as that of asyncio.to_thread; "
        f'{_LOCKS_LAST} hold every thread while it needs another; use run_in_threadpool or mode="attempt"',
        "concurrent-requests-can-stall",
    )


def check_gevent(route: str, driver_connection: object) -> None:
    """Warns if a statement that waits for a lock would block every greenlet."""
    monkey = sys.modules.get("gevent.monkey")
    if not monkey or not monkey.is_module_patched("socket"):
        return
    psycopg2, psycopg = sys.modules.get("psycopg2.extensions"), sys.modules.get("psycopg")
    if psycopg2 and isinstance(driver_connection, psycopg2.connection) and not psycopg2.get_wait_callback():
        driver, remedy = "psycopg2", "install a wait callback, as psycogreen does"
    # wait_c waits for the socket in C code, which gevent cannot patch.
    elif psycopg and isinstance(driver_connection, psycopg.Connection) and psycopg.waiting.wait.__name__ == "wait_c":
        driver, remedy = "psycopg", "apply gevent's patches before importing psycopg"
    else:
        return
    warn_once(
        f"{route}: {driver} blocks every greenlet under gevent; {_LOCKS_LAST} freeze the process if the handler yields "
        f'after its commit; {remedy}, or use mode="attempt"',
        "concurrent-requests-can-stall",
    )
