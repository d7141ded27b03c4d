"""Notices a request body that a broken connection has cut.

If a server sets wsgi.input_terminated, as gunicorn does, Werkzeug does not compare the body with its Content-Length. A
before_request function can parse a part of a form, which leaves no trace. This module therefore counts the bytes.
"""

from functools import lru_cache
from typing import Any
from wsgiref.types import WSGIEnvironment

from flask import request, request_started
from werkzeug.wsgi import get_content_length

from .._http.body import can_be_cut, is_last_read
from .._http.route import SAFE_METHODS

_INPUT = "pg_idempotency.input"


def is_cut(environ: WSGIEnvironment) -> bool:
    """Whether the server's stream has ended before its Content-Length."""
    counted: _CountedInput | None = environ.get(_INPUT)
    return counted is not None and counted.has_ended and counted.missing > 0


@request_started.connect
def _count_input(_app: object, **_details: object) -> None:
    environ = request.environ
    if "wsgi.input_terminated" not in environ or environ["REQUEST_METHOD"] in SAFE_METHODS:
        return
    # A sub-request with a copy of the environ has its own stream, or one that has been read.
    environ.pop(_INPUT, None)
    stream: Any = environ.get("wsgi.input")
    # request.content_length would cache a value that a before_request function may still correct.
    if can_be_cut(stream) and (length := get_content_length(environ)):
        environ["wsgi.input"] = environ[_INPUT] = _counting_class(stream.__class__)(stream, length)


class _CountedInput:
    """The server's stream. Werkzeug reads it with read(), and any other way to read it ends the counting."""

    def __init__(self, stream: Any, length: int) -> None:
        self._stream, self.missing, self.has_ended = stream, length, False

    def read(self, *arguments: int | None, **keywords: int | None) -> bytes:
        data: bytes = self._stream.read(*arguments, **keywords)
        self.missing -= len(data)
        self.has_ended = is_last_read(data, *arguments, *keywords.values())
        return data

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._stream, name)
        if name.startswith("read") or name == "__enter__":
            self.missing = 0
        return attribute

    def __iter__(self) -> Any:
        self.missing = 0
        return iter(self._stream)

    def __next__(self) -> Any:
        self.missing = 0
        return next(self._stream)


@lru_cache
def _counting_class(stream_class: type) -> type[_CountedInput]:
    """Adds the stream's special methods, such as those for `with` and len(), because they bypass __getattr__."""

    def forward(name: str) -> Any:
        return lambda counted, *arguments, **keywords: counted.__getattr__(name)(*arguments, **keywords)

    special = {name for name in dir(stream_class) if name.startswith("__") and callable(getattr(stream_class, name, 0))}
    # __reduce_ex__ serves copy.copy(), and __class__ serves isinstance(). Only the stream itself may run its __del__.
    members = {name: forward(name) for name in special - {*dir(_CountedInput), "__del__"} | {"__reduce_ex__"}}
    return type(_CountedInput.__name__, (_CountedInput,), members | {"__class__": stream_class})
