"""Retries a keyed request with urllib3 or Requests. Neither has a timeout by default, so pass one.

    RetryingPoolManager().request("POST", url, json=order, headers={"Idempotency-Key": key}, timeout=30)

    session = requests.Session()
    session.mount("https://", RetryingAdapter())
    session.post(url, json=order, headers={"Idempotency-Key": key}, timeout=30)

If you do not use Requests, delete `RetryingAdapter`.
"""

import time
from contextlib import suppress
from typing import Any

from requests import PreparedRequest, Response
from requests.adapters import HTTPAdapter
from urllib3 import BaseHTTPResponse, PoolManager, Retry
from urllib3.exceptions import InvalidHeader
from urllib3.util.request import body_to_chunks

LONGEST_WAIT = 120


class KeyedRetry(Retry):
    def retry_after(self, response: BaseHTTPResponse | None) -> float:
        """Returns the seconds that a 429 asks the client to wait."""
        with suppress(InvalidHeader):
            if response and response.status == 429:
                return self.get_retry_after(response) or 0
        return 0

    def sleep(self, response: BaseHTTPResponse | None = None) -> None:
        time.sleep(max(self.get_backoff_time(), self.retry_after(response)))

    def increment(self, *args: Any, **kwargs: Any) -> Any:
        if (response := kwargs.get("response")) and response.status >= 400:
            is_final = response.status == 409 and "Retry-After" not in response.headers
            if is_final or "Idempotent-Replayed" in response.headers or self.retry_after(response) > LONGEST_WAIT:
                return Retry(0).increment(*args, **kwargs)  # Ends the retries.
        return super().increment(*args, **kwargs)


_RETRY = KeyedRetry(
    total=12,
    allowed_methods=None,
    status_forcelist=[409, 429, *range(500, 600)],
    raise_on_status=False,
    respect_retry_after_header=False,  # It would also retry a 413.
    backoff_factor=1,
    backoff_max=10,
    backoff_jitter=1,
)


def buffered(body: Any) -> bytes | None:
    """Reads a file or an iterator, which would be empty on a retry."""
    if body is None:
        return None
    chunks = body_to_chunks(body, "POST", blocksize=65536).chunks or ()
    return b"".join(chunk.encode() if isinstance(chunk, str) else chunk for chunk in chunks)


class RetryingPoolManager(PoolManager):
    def urlopen(self, *args: Any, **kwargs: Any) -> BaseHTTPResponse:
        kwargs.setdefault("retries", _RETRY)  # After a redirect, urllib3 2.3 ignores the manager's own setting.
        kwargs["body"] = buffered(kwargs.get("body"))
        return super().urlopen(*args, **kwargs)


class RetryingAdapter(HTTPAdapter):
    def __init__(self, **options: Any) -> None:
        super().__init__(max_retries=_RETRY, **options)

    def send(self, request: PreparedRequest, *args: Any, **kwargs: Any) -> Response:
        # Requests rewinds a seekable file, and expects to find it after a redirect.
        if not getattr(request.body, "seekable", bool)():
            request.body = buffered(request.body)
        return super().send(request, *args, **kwargs)
