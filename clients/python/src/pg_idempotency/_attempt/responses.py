"""The copy of a response that is being sent, and the headers of a response that replaces the handler's."""

from collections import Counter
from collections.abc import Iterable, Iterator
from io import BytesIO

from .._http.encoding import DESCRIBE_ENCODED_BODY, acceptable
from .._http.status import WITHOUT_BODY
from .._http.stored import Response, declared_length
from ..errors import NotAcceptableError

Headers = Iterable[tuple[str, str]]
_DESCRIBE_BODY = DESCRIBE_ENCODED_BODY | {"content-length", "content-type", "transfer-encoding"}


class Capture:
    """Keeps a body of up to `limit` bytes."""

    def __init__(self, status: int, headers: Headers, limit: int) -> None:
        self.status, self._headers, self._limit = status, list(headers), limit
        self.length = declared_length(status, self._headers)
        self._body, self._size = BytesIO(), 0

    def add(self, chunk: bytes) -> None:
        self._size += len(chunk)
        if self.is_oversized:
            self._body = BytesIO()
        elif self.status not in WITHOUT_BODY:
            self._body.write(chunk)

    @property
    def is_oversized(self) -> bool:
        return self._size > self._limit

    @property
    def is_full(self) -> bool:
        """Whether a client would take the bytes so far for the whole response."""
        return self.length is not None and self._size >= self.length

    def response(self) -> Response:
        # CORS headers depend on the request's origin, and the middleware may set none for a retry.
        headers = [(name, value) for name, value in self._headers if not name.lower().startswith("access-control-")]
        return Response(self.status, headers, self._body.getvalue())


def without_added(headers: Headers, original: Iterable[str]) -> Iterator[tuple[str, str]]:
    """Omits the headers that middleware has added to the `original` ones, because it adds them to a replay too."""
    remaining = Counter(name.lower() for name in original)
    for name, value in headers:
        remaining[name.lower()] -= 1
        if remaining[name.lower()] >= 0 or name.lower() in (*_DESCRIBE_BODY, "vary"):
            yield name, value


def of_middleware(headers: Headers, original: Iterable[str] | None) -> Headers:
    """Omits the handler's headers. If their `original` names are not known, only those of CORS remain."""
    own = {name.lower() for name in original or ()}
    return [
        (name, value)
        for name, value in headers
        if name.lower().startswith(("access-control-", "vary")) or (original is not None and name.lower() not in own)
    ]


def placeholder(replacement: Response, limit: int) -> Response:
    """Returns a copy of the replacement, decompressed if possible, to pass through the application's middleware.

    Only the middleware's headers are kept. Its changes to the body are already in a stored response.
    """
    try:
        return acceptable(replacement, "identity", limit)
    except NotAcceptableError:
        return replacement


def refreshed(replacement: Response, fresh: Headers) -> Response:
    """Applies the headers that the middleware has left on the placeholder, and adds Content-Length."""
    headers = _by_name(replacement.headers)
    for name, values in _by_name(fresh).items():
        if name in _DESCRIBE_BODY:
            continue
        if name == "vary":
            items = ",".join([*headers.get(name, ()), *values]).split(",")
            values = [", ".join(dict.fromkeys(item.strip() for item in items))]
        headers[name] = values
    if replacement.status not in WITHOUT_BODY:
        headers["content-length"] = [str(len(replacement.body))]
    return replacement._replace(headers=[(name, value) for name, values in headers.items() for value in values])


def _by_name(headers: Headers) -> dict[str, list[str]]:
    grouped: dict[str, list[str]] = {}
    for name, value in headers:
        grouped.setdefault(name.lower(), []).append(value)
    return grouped
