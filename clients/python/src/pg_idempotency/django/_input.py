"""Notices a request body that a broken connection has cut. Under WSGI, Django returns the part that has arrived.

Django discards the server's stream once it has read the body, which can happen in any middleware. A short body alone
proves nothing, because middleware can replace it. This module therefore extends WSGIRequest.read().
"""

from typing import Any

from django.core.handlers.wsgi import LimitedStream, WSGIRequest
from django.http import HttpRequest, UnreadablePostError

from .._http.body import can_be_cut, cut_error, is_last_read
from .._support.private_names import request_stream, stream_position

_IS_CUT = "_idempotency_is_cut"


def check_whole(request: HttpRequest) -> None:
    """Raises `InvalidArgumentError` if the last read from the server's stream has failed or ended early."""
    if vars(request).get(_IS_CUT):
        raise cut_error()


def _read(request: WSGIRequest, *args: Any, **kwargs: Any) -> bytes:
    stream = request_stream(request)
    try:
        data = super(WSGIRequest, request).read(*args, **kwargs)
    except UnreadablePostError:  # The CSRF check ignores this error, and the form then counts as empty.
        vars(request)[_IS_CUT] = True
        raise
    if isinstance(stream, LimitedStream):
        ends_early = is_last_read(data, *args, *kwargs.values()) and stream_position(stream) < stream.limit
        vars(request)[_IS_CUT] = ends_early and _is_from_server(request, stream)
    return data


def _is_from_server(request: WSGIRequest, stream: LimitedStream) -> bool:
    """Middleware that decompresses a body, or admits a chunked one, sets a limit that is only an upper bound."""
    meta = request.META
    has_own_limit = str(stream.limit) != str(meta.get("CONTENT_LENGTH")) or "HTTP_TRANSFER_ENCODING" in meta
    return not has_own_limit and can_be_cut(meta.get("wsgi.input"))


WSGIRequest.read = _read  # type: ignore[method-assign,assignment]
