"""The key and the fingerprint of a Flask request."""

from collections.abc import Iterator
from functools import partial
from io import BytesIO
from operator import attrgetter
from typing import Any

from flask import Request, after_this_request, request
from werkzeug.formparser import FormDataParser

from .. import http
from .._http.body import already_read_error, cut_error, is_compressed_form, is_empty_form
from .._http.fingerprint import MULTIPART, bytes_digest, form_digest
from .._http.route import MAX_REQUEST_BYTES, check_request_size
from .._support.log import warn_once
from .._support.private_names import defines_form_parsing, has_cached_data
from ..errors import InvalidArgumentError
from ._input import is_cut

_REMEDY = "call request.get_data()"
_LIMITS = "max_content_length", "max_form_memory_size", "max_form_parts"
_read_limits = attrgetter(*_LIMITS)


def route_name() -> str:
    return f"{request.url_rule} ({request.endpoint})"


def request_key() -> str:
    """Returns the current request's Idempotency-Key, or raises `InvalidKeyError`."""
    return http.parse_key(request.headers.get("Idempotency-Key"))


def fingerprint(max_request_bytes: int = MAX_REQUEST_BYTES) -> dict[str, str]:
    """Returns the current request's fingerprint. Call it before reading `request.stream`.

    Its digests are plain SHA-256; only a route applies `fingerprint_secret`.

    Raises `ConfigurationError` if the stream was already read, `RequestTooLargeError` for a body above
    `max_request_bytes`, and `InvalidArgumentError` for a body that is cut, a chunked body that the server cannot read,
    or a multipart form that lacks a boundary or is both large and invalid.
    """
    length = request.content_length
    check_request_size(length or 0, max_request_bytes)
    # Werkzeug caches these properties on first use, which shows what the application has already read.
    state = request.__dict__
    was_opened, has_form = "stream" in state, "form" in state
    # A chunked body has no length that would reveal missing bytes.
    is_opened_chunked = was_opened and "Transfer-Encoding" in request.headers
    if is_opened_chunked and not has_form and not has_cached_data(request):
        raise already_read_error(_REMEDY)
    if length is None:
        _buffer_chunked_body(max_request_bytes)
    is_large_upload = request.mimetype == MULTIPART and (length or 0) > MAX_REQUEST_BYTES
    data = b"" if is_large_upload else request.get_data()
    check_request_size(len(data), max_request_bytes)
    is_parsed = (has_form or is_large_upload) and not data and _form_accounts_for(length)
    # A form can be parsed from an encoded body only after middleware has decoded it, which changes its length.
    if is_cut(request.environ) and not (is_parsed and request.content_encoding):
        raise cut_error()
    is_missing = len(data) < length if length else is_opened_chunked and bool(request.mimetype) and not data
    # A large upload was left unread above, so its bytes are missing only if the application has opened the stream.
    if is_missing and not is_parsed and (was_opened or not is_large_upload):
        raise already_read_error(_REMEDY)
    if data:
        request.stream = BytesIO(data)
    if request.mimetype == MULTIPART:
        boundary = request.mimetype_params.get("boundary")
        if not boundary:  # Flask would treat any such body as an empty form.
            raise InvalidArgumentError("the Content-Type of a multipart form must name its boundary")
        if is_large_upload and not is_parsed:  # The parser has consumed its bytes.
            raise InvalidArgumentError("the request body is not a valid multipart form, or is compressed")
        stays_compressed = is_compressed_form(data, request.content_encoding) and not _has_own_parser()
        is_form = not stays_compressed and (request.form or request.files or is_empty_form(data))
        body = http.multipart_digest(_parts()) if is_form else bytes_digest([data])
    elif is_parsed:  # Flask has parsed it without keeping its bytes.
        body = form_digest((name.encode(), value.encode()) for name, value in request.form.items(multi=True))
    else:
        body = http.body_digest(request.content_type, data)
    after_this_request(partial(_warn_about_late_limits, _read_limits(request)))
    return http.fingerprint(request.method, request.root_path + request.path, request.query_string, body)


def _has_own_parser() -> bool:
    """Whether the application takes part in parsing the form, and so may decompress it."""
    subclasses = set(request.__class__.__mro__) - set(Request.__mro__)
    return request.form_data_parser_class is not FormDataParser or any(map(defines_form_parsing, subclasses))


def _warn_about_late_limits(applied: tuple[object, ...], response: Any) -> Any:
    """A limit that changes after the body has been read has no effect, so any caller could avoid it with a key."""
    for name, before, after in zip(_LIMITS, applied, _read_limits(request), strict=True):
        if before != after:
            warn_once(
                f"{route_name()} sets request.{name} after the adapter has read the body, so this limit does not "
                "apply to a request with a key; set it in a before_request function"
            )
    return response


def _form_accounts_for(length: int | None) -> bool:
    """Whether the parsed form represents a body of this length.

    Flask parses a consumed stream as an empty form, so an empty form counts only if the length proves it empty.
    """
    if request.form or request.files:
        return True
    last_line = f"\r\n--{request.mimetype_params.get('boundary', '')}--\r\n"
    return request.mimetype == MULTIPART and length is not None and length <= len(last_line)


def _buffer_chunked_body(limit: int) -> None:
    """Reads a body without Content-Length into memory, up to `limit` bytes, and makes that the request's stream."""
    if "Transfer-Encoding" in request.headers and "wsgi.input_terminated" not in request.environ:
        raise InvalidArgumentError("the server cannot read a chunked request body; send Content-Length")
    buffer = BytesIO()
    while chunk := request.stream.read(65536):
        check_request_size(buffer.tell() + len(chunk), limit)
        buffer.write(chunk)
    buffer.seek(0)
    request.stream = buffer


def _parts() -> Iterator[http.Part]:
    """Yields the form's fields and files, and restores each file's position for the view. A name can be None."""
    for name, value in request.form.items(multi=True):
        yield http.Part(name or "", [value.encode()])
    for name, upload in request.files.items(multi=True):
        position = upload.stream.tell()
        upload.stream.seek(0)
        chunks = iter(partial(upload.stream.read, 65536), b"")
        yield http.Part(name or "", chunks, upload.filename, upload.content_type)
        upload.stream.seek(position)
