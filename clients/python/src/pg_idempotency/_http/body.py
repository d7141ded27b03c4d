"""Recognizes a request body that is cut or could not be read. Its fingerprint would not identify the request."""

from ..errors import ConfigurationError, InvalidArgumentError, setup_error

# Two delimiters with a boundary of 70 characters, the most that RFC 2046 allows, fit several times.
MAX_EMPTY_FORM_BYTES = 1024


def cut_error() -> InvalidArgumentError:
    """The key must stay unused, because the retry will have another body."""
    return InvalidArgumentError("the request body did not arrive whole; send it again with the same key")


def already_read_error(remedy: str) -> ConfigurationError:
    message = f"the request stream was already read; {remedy} before that"
    return setup_error(message, "the-request-body-was-already-read")


def can_be_cut(wsgi_input: object) -> bool:
    """Whether a WSGI stream that ends before its Content-Length proves a broken connection.

    A seekable stream is not the server's socket. It is a test's data, or the output of middleware that decompresses.
    """
    seekable = getattr(wsgi_input, "seekable", None)
    return not (seekable and seekable())


def is_empty_form(data: bytes) -> bool:
    """Whether a multipart body has only delimiters. Parsers also return an empty form for a body they cannot read."""
    return len(data) <= MAX_EMPTY_FORM_BYTES and all(line[:2] in (b"", b"--") for line in data.splitlines())
