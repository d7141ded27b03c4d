"""Retries a keyed request with urllib3 or Requests."""

from typing import Any

from urllib3 import Retry


class KeyedRetry(Retry):
    def increment(self, *args: Any, **kwargs: Any) -> Any:
        if (response := kwargs.get("response")) and response.status >= 400:
            is_final = response.status == 409 and "Retry-After" not in response.headers
            if is_final or "Idempotent-Replayed" in response.headers:
                return Retry(0).increment(*args, **kwargs)  # Ends the retries.
        return super().increment(*args, **kwargs)


RETRY = KeyedRetry(
    total=12,
    allowed_methods=None,
    status_forcelist=[409, *range(500, 600)],
    raise_on_status=False,
    respect_retry_after_header=False,  # It would limit each pause to one second.
    backoff_factor=1,
    backoff_max=10,
    backoff_jitter=1,
)
