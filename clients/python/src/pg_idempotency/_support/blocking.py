"""Lets logic that is written once, as coroutines, use a synchronous connection. Such a coroutine never suspends."""

import asyncio
import selectors
import sys
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, TypeVar, cast

T = TypeVar("T")


def run(coroutine: Coroutine[Any, Any, T]) -> T:
    """Runs a coroutine that never suspends, without an event loop, and returns its result."""
    try:
        coroutine.send(None)
    except StopIteration as stop:
        return cast(T, stop.value)
    except RuntimeError as error:
        if str(error) != "coroutine raised StopIteration" or not error.__cause__:
            raise
        raise error.__cause__ from None  # The exception of a callback must pass through unchanged.
    coroutine.close()
    raise RuntimeError("a blocking coroutine has suspended")


async def resolved(result: Any) -> Any:
    """Awaits the result of an asynchronous driver, and returns that of a synchronous driver unchanged."""
    return await result if isinstance(result, Awaitable) else result


def socket_selector() -> selectors.BaseSelector:
    """Returns a selector for one socket. A wait takes five system calls with epoll, and one with poll.

    Any other default stays, because it may be that of gevent or eventlet.
    """
    is_epoll = selectors.DefaultSelector is getattr(selectors, "EpollSelector", None)
    return selectors.PollSelector() if is_epoll else selectors.DefaultSelector()


def outside_gevent_hub(compute: Callable[[], T]) -> T:
    """Calls a slow function. Under gevent, that takes a real thread, so that the other requests continue."""
    if (monkey := sys.modules.get("gevent.monkey")) and monkey.is_module_patched("socket"):
        return cast(T, sys.modules["gevent"].get_hub().threadpool.apply(compute))
    return compute()


def running_loop() -> asyncio.AbstractEventLoop | None:
    try:
        return asyncio.get_running_loop()
    except RuntimeError:
        return None
