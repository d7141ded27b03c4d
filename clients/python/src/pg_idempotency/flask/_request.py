"""The key and the fingerprint of a Flask request."""

from collections.abc import Iterator
from functools import partial
from io import BytesIO

from flask import request

from .. import http
from .._http.fingerprint import MULTIPART, form_digest
from .._http.route import MAX_REQUEST_BYTES, check_request_size
from .._support.private_names import has_cached_data
from ..errors import InvalidArgumentError, setup_error

_ALREADY_READ = "the request stream was already read; call request.get_data() before that"


def route_name() -> str:
    return f"{request.url_rule} ({request.endpoint})"


def request_key() -> str:
    """Returns the current request's Idempotency-Key, or raises `InvalidKeyError`."""
    return http.parse_key(request.headers.get("Idempotency-Key"))


def fingerprint(max_request_bytes: int = MAX_REQUEST_BYTES) -> dict[str, str]:
    """Returns the current request's fingerprint. Call it before reading `request.stream`.

    Its digests are plain SHA-256; only a route applies `fingerprint_secret`.

    Raises `ConfigurationError` if the stream was already read, `RequestTooLargeError` for a body above
    `max_request_bytes`, and `InvalidArgumentError` for a chunked body that the server cannot read or a multipart form
    without a boundary.
    """
    length = request.content_length
    check_request_size(length or 0, max_request_bytes)
    # Werkzeug caches these properties on first use, which shows what the application has already read.
    state = request.__dict__
    was_opened, has_form = "stream" in state, "form" in state
    # A chunked body has no length that would reveal missing bytes.
    is_opened_chunked = was_opened and "Transfer-Encoding" in request.headers
    if is_opened_chunked and not has_form and not has_cached_data(request):
        raise setup_error(_ALREADY_READ, "the-request-body-was-already-read")
    if length is None:
        _buffer_chunked_body(max_request_bytes)
    is_large_upload = request.mimetype == MULTIPART and (length or 0) > MAX_REQUEST_BYTES
    data = b"" if is_large_upload else request.get_data()
    check_request_size(len(data), max_request_bytes)
    is_parsed = (has_form or is_large_upload) and not data and _form_accounts_for(length)
    is_missing = len(data) < length if length else is_opened_chunked and bool(request.mimetype) and not data
    # A large upload was left unread above, so its bytes are missing only if the application has opened the stream.
    if is_missing and not is_parsed and (was_opened or not is_large_upload):
        raise setup_error(_ALREADY_READ, "the-request-body-was-already-read")
    if data:
        request.stream = BytesIO(data)
    if request.mimetype == MULTIPART:
        if not request.mimetype_params.get("boundary"):  # Flask would treat any such body as an empty form.
            raise InvalidArgumentError("the Content-Type of a multipart form must name its boundary")
        body = http.multipart_digest(_parts())
    elif is_parsed:  # Flask has parsed it without keeping its bytes.
        body = form_digest((name.encode(), value.encode()) for name, value in request.form.items(multi=True))
    else:
        body = http.body_digest(request.content_type, data)
    return http.fingerprint(request.method, request.root_path + request.path, request.query_string, body)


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
    """Yields the form's fields and files, and restores each file's position for the view."""
    for name, value in request.form.items(multi=True):
        yield http.Part(name, [value.encode()])
    for name, upload in request.files.items(multi=True):
        position = upload.stream.tell()
        upload.stream.seek(0)
        yield http.Part(name, iter(partial(upload.stream.read, 65536), b""), upload.filename, upload.content_type)
        upload.stream.seek(position)
