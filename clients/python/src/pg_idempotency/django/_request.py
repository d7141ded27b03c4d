"""The key and the fingerprint of a Django or REST framework request."""

from collections.abc import Iterator
from contextlib import suppress
from io import BytesIO
from typing import Any

from django.core.exceptions import RequestDataTooBig
from django.http import HttpRequest, RawPostDataException
from django.http.multipartparser import MultiPartParser
from django.utils.datastructures import MultiValueDict
from django.utils.encoding import force_bytes

from .. import http
from .._database.drivers import is_instance
from .._http.fingerprint import MULTIPART, media_type
from .._http.route import MAX_REQUEST_BYTES, check_request_size
from .._support.private_names import wrapped_request
from ..errors import InvalidArgumentError, RequestTooLargeError, setup_error


def request_of(arguments: tuple[Any, ...]) -> Any:
    """Finds the request in the arguments of a view function or method."""
    return arguments[0] if hasattr(arguments[0], "META") else arguments[1]


def is_api_request(request: object) -> bool:
    return is_instance(request, "rest_framework.request", "Request")


def django_request(request: Any) -> Any:
    return wrapped_request(request) if is_api_request(request) else request


def route_name(request: Any) -> str:
    match = getattr(request, "resolver_match", None)
    return f"/{match.route} ({match.view_name})" if match else "a view"


def header(request: HttpRequest, name: str) -> str | None:
    if is_from_ninja_test_client(request):  # It does not convert header names to upper case in META.
        return request.headers.get(name)
    return request.META.get("HTTP_" + name.upper().replace("-", "_"))


def fingerprint(request: HttpRequest, max_request_bytes: int = MAX_REQUEST_BYTES) -> dict[str, str]:
    """Returns the request's fingerprint. Call it before reading `request.data` or the request stream.

    Its digests are plain SHA-256; only a route applies `fingerprint_secret`.

    Raises `ConfigurationError` if the stream was already read, `RequestTooLargeError` for a body above
    `max_request_bytes` or DATA_UPLOAD_MAX_MEMORY_SIZE, and `InvalidArgumentError` for a chunked body that Django has
    dropped.
    """
    if is_from_ninja_test_client(request):
        return _ninja_test_fingerprint(request, max_request_bytes)
    content_type, length = request.META.get("CONTENT_TYPE"), int(request.META.get("CONTENT_LENGTH") or 0)
    check_request_size(length, max_request_bytes)
    is_multipart = media_type(content_type) == MULTIPART
    is_chunked = not length and "chunked" in request.META.get("HTTP_TRANSFER_ENCODING", "").lower()
    try:
        # Django drops such a body under WSGI, and such a multipart form under ASGI too.
        if is_chunked and (is_multipart or ("wsgi.input" in request.META and not request.body)):
            raise InvalidArgumentError("the server cannot read a chunked request body; send Content-Length")
        if is_multipart:
            if length <= MAX_REQUEST_BYTES:
                with suppress(RawPostDataException, RequestDataTooBig):  # Keeps the bytes for a view that reads them.
                    _ = request.body
            body = http.multipart_digest(_parts(*_multipart_form(request)))
        else:
            check_request_size(len(request.body), max_request_bytes)
            body = http.body_digest(content_type, request.body)
    except RequestDataTooBig as error:
        raise RequestTooLargeError("the request body is too large") from error
    except RawPostDataException as error:
        raise setup_error(
            "the request stream was already read; access request.body before that", "the-request-body-was-already-read"
        ) from error
    query = request.META.get("QUERY_STRING", "").encode()
    return http.fingerprint(request.method or "", request.path, query, body)


def is_from_ninja_test_client(request: HttpRequest) -> bool:
    return getattr(vars(request).get("build_absolute_uri"), "__module__", None) == "ninja.testing.client"


def _ninja_test_fingerprint(request: Any, max_request_bytes: int) -> dict[str, str]:
    """Returns the fingerprint of a mock request.

    django-ninja's TestClient provides a query and a form only in parsed form, and a body without its media type.
    """
    if data := force_bytes(request.body):
        check_request_size(len(data), max_request_bytes)
        body = http.body_digest("application/json", data)
    else:
        files: MultiValueDict[str, Any] = MultiValueDict()
        files.update(request.FILES)
        body = http.multipart_digest(_parts(request.POST, files))
    return http.fingerprint(request.method, request.path.partition("?")[0], request.GET.urlencode().encode(), body)


def _multipart_form(request: Any) -> tuple[Any, Any]:
    """Returns the fields and files of a multipart request with any method."""
    if request.method == "POST" or hasattr(request, "parser_context") or request.POST or request.FILES:
        return request.POST, request.FILES
    # Django itself parses only POST.
    return MultiPartParser(request.META, BytesIO(request.body), request.upload_handlers, request.encoding).parse()


def _parts(fields: Any, files: Any) -> Iterator[http.Part]:
    for name, values in fields.lists():
        yield from (http.Part(name, [force_bytes(value)]) for value in values)
    for name, uploads in files.lists():
        for upload in uploads:
            yield http.Part(name, upload.chunks(), upload.name, upload.content_type)
            upload.seek(0)
