"""Passes the body of a response on while copying it, and reads it to its end after the client has gone.

A relay replaces the body's iterator in Django and Flask. A server stops reading after a disconnect, which would leave
the outcome unknown although the handler has succeeded.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import aclosing
from typing import Any

from .._support.blocking import run
from .._support.log import best_effort, logger
from .exchange import Exchange
from .store import start_task

DISCONNECTED = "the client disconnected from a response that did not end"
_Wait = Callable[[], Awaitable[None]]


class _Relay:
    def __init__(self, exchange: Exchange) -> None:
        self._exchange, self._is_gone, self.has_ended = exchange, False, False

    async def _copy(self, source: AsyncIterable[bytes], recorded: _Wait) -> AsyncGenerator[bytes, None]:
        """Yields the chunks while copying them to the exchange, and then ends the exchange.

        The chunk that completes a body of known length waits for `recorded`, so that an immediate retry gets a replay.
        """
        exchange, held, failure = self._exchange, [], None
        try:
            async for chunk in source:
                if exchange.add(chunk):
                    held.append(chunk)
                elif not self._is_gone or exchange.time_left():
                    yield chunk
                else:
                    exchange.mark_failed(DISCONNECTED)
                    break
        except Exception as error:
            failure = error
        except BaseException as error:
            exchange.end(error)
            raise
        finally:
            self.has_ended = True
        exchange.end(failure)
        await recorded()
        for chunk in held:
            yield chunk
        if failure and self._is_gone:
            logger.error("a response failed after its client had disconnected", exc_info=failure)
        elif failure:
            raise failure


class Relay(_Relay):
    """For a blocking store. Call `drain` before closing the source."""

    def __init__(self, exchange: Exchange, source: Iterable[bytes]) -> None:
        async def read() -> AsyncIterator[bytes]:
            for chunk in source:
                yield chunk

        super().__init__(exchange)
        copy: Any = self._copy(read(), exchange.recorded)
        self.chunks: Iterator[bytes] = iter(lambda: run(anext(copy, None)), None)

    def drain(self) -> None:
        """Reads the chunks that the server has not read, so that the response can be stored."""
        self._is_gone = True
        with best_effort("read the rest of a response"):  # Another thread may still be reading it.
            for _ in self.chunks:
                pass


class AsyncRelay(_Relay):
    """Reads the source in a task of its own, because the server cancels the task that sends."""

    def __init__(self, exchange: Exchange, source: AsyncIterable[bytes], recorded: _Wait) -> None:
        super().__init__(exchange)
        self._copied = self._copy(source, recorded)
        self._queue: asyncio.Queue[bytes | Exception | None] = asyncio.Queue(1)
        self._reader: asyncio.Task[None] | None = None

    @property
    def is_done(self) -> bool:
        return bool(self._reader and self._reader.done())

    async def chunks(self) -> AsyncIterator[bytes]:
        self._reader = self._reader or start_task(self._read())
        while (item := await self._queue.get()) is not None:
            if isinstance(item, Exception):
                raise item
            yield item

    async def drain(self) -> None:
        """Reads the chunks that the server has not read, until `attempt_timeout`, and ends the exchange."""
        self._is_gone, self._reader = True, self._reader or start_task(self._read())
        if self._queue.full():
            self._queue.get_nowait()
        await asyncio.wait([self._reader], timeout=self._exchange.time_left())
        if not self.has_ended:
            self._exchange.mark_failed(DISCONNECTED)
            self._reader.cancel()
        await asyncio.wait([self._reader])
        self._exchange.end()

    async def _read(self) -> None:
        """Puts each chunk into the queue, followed by None or the source's exception."""
        try:
            async with aclosing(self._copied):
                async for chunk in self._copied:
                    await self._pass(chunk)
            await self._pass(None)
        except Exception as error:
            await self._pass(error)

    async def _pass(self, item: bytes | Exception | None) -> None:
        """Queues an item for `chunks`, or discards it if the client has disconnected."""
        await (asyncio.sleep(0) if self._is_gone else self._queue.put(item))  # The source itself may never suspend.
