"""Passes the body of a response on while copying it, and reads it to its end after the client has gone."""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterable, Iterator

from .._support.log import logger
from .exchange import Exchange
from .store import run, start_task

DISCONNECTED = "the client disconnected from a response that did not end"
_FAILED = "a response failed after its client had disconnected"


class Relay:
    """For a blocking store. Call `drain` before closing the source."""

    def __init__(self, exchange: Exchange, source: Iterable[bytes]) -> None:
        self._exchange, self._is_gone = exchange, False
        self.chunks = self._copy(source)

    def drain(self) -> None:
        self._is_gone = True
        try:
            for _ in self.chunks:
                pass
        except Exception:
            logger.exception(_FAILED)

    def _copy(self, source: Iterable[bytes]) -> Iterator[bytes]:
        exchange, held, failure = self._exchange, [], None
        try:
            for chunk in source:
                if exchange.add(chunk):
                    held.append(chunk)
                elif not self._is_gone:
                    yield chunk
                elif not exchange.patience():
                    exchange.spoil(DISCONNECTED)
                    break
        except Exception as error:
            failure = error
        except BaseException as error:
            exchange.end(error)
            raise
        exchange.end(failure)
        run(exchange.recorded())
        yield from held
        if failure:
            raise failure


class AsyncRelay:
    """Reads the source in a task of its own, because the server cancels the task that sends."""

    def __init__(self, exchange: Exchange, source: AsyncIterable[bytes], recorded: Callable[[], Awaitable[None]]):
        self._exchange, self._source, self._recorded = exchange, source, recorded
        self._queue: asyncio.Queue[bytes | Exception | None] = asyncio.Queue(1)
        self._reader: asyncio.Task[None] | None = None
        self._is_gone = self.has_ended = False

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
        self._is_gone, self._reader = True, self._reader or start_task(self._read())
        if self._queue.full():
            self._queue.get_nowait()
        await asyncio.wait([self._reader], timeout=self._exchange.patience())
        if not self.has_ended:
            self._exchange.spoil(DISCONNECTED)
            self._reader.cancel()
        await asyncio.wait([self._reader])
        self._exchange.end()

    async def _read(self) -> None:
        exchange, held, failure = self._exchange, [], None
        try:
            async for chunk in self._source:
                if exchange.add(chunk):
                    held.append(chunk)
                elif not self._is_gone:
                    await self._queue.put(chunk)
                elif exchange.patience():
                    await asyncio.sleep(0)  # The source itself may never suspend.
                else:
                    exchange.spoil(DISCONNECTED)
                    break
        except Exception as error:
            failure = error
        except BaseException as error:
            exchange.end(error)
            raise
        finally:
            self.has_ended = True
        exchange.end(failure)
        await self._recorded()
        if failure and self._is_gone:
            logger.error(_FAILED, exc_info=failure)
        for item in (*held, failure):
            if not self._is_gone:
                await self._queue.put(item)
