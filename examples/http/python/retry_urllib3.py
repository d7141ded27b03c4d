"""Retries a keyed request with urllib3 or Requests. Neither has a timeout by default, so pass one.

    urllib3.request("POST", url, json=order, headers={"Idempotency-Key": key}, timeout=30, retries=RETRY)

    session = requests.Session()
    session.mount("https://", requests.adapters.HTTPAdapter(max_retries=RETRY))
    session.post(url, json=order, headers={"Idempotency-Key": key}, timeout=30)
"""

import inspect
import time
import traceback
from contextlib import suppress
from typing import Any

from urllib3 import BaseHTTPResponse, Retry
from urllib3.exceptions import ConnectTimeoutError, InvalidHeader, ProtocolError

LONGEST_WAIT = 120


def can_resend_body() -> bool:
    """urllib3 does not pass the body to `Retry`, so this reads the arguments of the `urlopen` that is retrying."""
    stack = traceback.walk_stack(inspect.currentframe())
    call = next(frame.f_locals for frame, _ in stack if frame.f_code.co_name == "urlopen")
    arguments = call.get("kw", call)  # PoolManager, which follows redirects, has them in `kw`.
    body = arguments.get("body")
    is_rewound = arguments.get("body_pos") is not None
    return is_rewound or body is None or isinstance(body, (str, bytes, bytearray, memoryview, list, tuple))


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
        is_unsent = isinstance(kwargs.get("error"), ConnectTimeoutError)  # Includes a refused connection.
        if not is_unsent and not can_resend_body():
            if response:
                response.drain_conn()
            raise ProtocolError("A streamed body cannot be resent. Retry with the same key, and the body as bytes.")
        return super().increment(*args, **kwargs)


RETRY = KeyedRetry(
    total=12,
    allowed_methods=None,
    status_forcelist=[409, 429, *range(500, 600)],
    raise_on_status=False,
    respect_retry_after_header=False,  # It would also retry a 413.
    backoff_factor=1,
    backoff_max=10,
    backoff_jitter=1,
)
