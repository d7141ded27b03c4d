"""WSGI middleware replaces the server's stream with a decompressor or another wrapper, in Django and Flask."""

import bz2
import copy
import gzip
import io
import lzma
import socket

import flask
import pytest
from attempt_support import route
from body_support import CUT, FORM, MISMATCH, Socket, both_modes, django_sender, flask_sender, wsgi_sender
from django.core.handlers.wsgi import WSGIHandler
from django.http import HttpResponse
from werkzeug.test import create_environ
from werkzeug.wsgi import LimitedStream

JSON = "application/json"
EVENTS, OTHER_EVENTS = (str([number] * 1000).encode() for number in (1, 2))
# Django reads at most CONTENT_LENGTH bytes, so middleware that does not know the length sets an upper bound.
UPPER_BOUND = {"CONTENT_LENGTH": "1000000"}


class Unseekable(io.RawIOBase):
    """Like zstandard's reader, it is a file that cannot seek."""

    def __init__(self, source):
        self.readinto = source.readinto

    def readable(self):
        return True


# The seekable() of lzma and bz2 calls that of the server's stream, which has no such method.
DECOMPRESSORS = {
    "lzma": (lzma.compress, lzma.open),
    "bz2": (bz2.compress, bz2.open),
    "gzip": (gzip.compress, gzip.open),
    "unseekable": (gzip.compress, lambda stream: io.BufferedReader(Unseekable(gzip.open(stream)))),
    "limited": (gzip.compress, lambda stream: LimitedStream(gzip.open(stream), 1_000_000, is_max=True)),
}


@pytest.fixture(params=DECOMPRESSORS)
def compressed(request):
    """Returns a function that compresses a body, and sends it through the middleware."""
    compress, decompressor = DECOMPRESSORS[request.param]

    def send_compressed(send, body, **arguments):
        data = compress(body)
        return send(data, JSON, stream=decompressor(Socket(data)), **arguments)

    return send_compressed


def unprotected_flask(view):
    app = flask.Flask(__name__)
    app.post("/")(view)
    return wsgi_sender(app)


def test_unprotected_route_of_flask_gets_the_body(compressed):
    response = compressed(unprotected_flask(lambda: flask.request.get_data()), EVENTS, key=None)
    assert (response.status, response.body) == (200, EVENTS)


def test_unprotected_route_of_django_gets_the_body(compressed):
    route(lambda request: HttpResponse(request.body))
    response = compressed(wsgi_sender(WSGIHandler()), EVENTS, key=None, **UPPER_BOUND)
    assert (response.status, response.body) == (200, EVENTS)


def test_unprotected_route_of_flask_may_have_an_integer_as_content_length():
    """Werkzeug fails on an integer, but only if the view asks it for the body."""
    send = unprotected_flask(lambda: flask.request.environ["wsgi.input"].read())
    response = send(EVENTS, JSON, key=None, stream=io.BytesIO(EVENTS), CONTENT_LENGTH=len(EVENTS))
    assert (response.status, response.body) == (200, EVENTS)


def test_unprotected_route_of_flask_may_lack_an_input():
    app = flask.Flask(__name__)
    app.post("/")(lambda: "done")
    environ = create_environ(method="POST", environ_overrides={"wsgi.input_terminated": True})
    del environ["wsgi.input"]
    assert b"".join(app(environ, lambda *_: None)) == b"done"


@both_modes
@pytest.mark.parametrize("framework", ["django", "flask"])
def test_whole_request_is_protected(case, mode, framework, compressed):
    if framework == "django":
        send, length = django_sender(case, mode, lambda request: request.body), UPPER_BOUND
    else:
        send, length = flask_sender(case, mode, lambda request: request.get_data()), {}
    first = compressed(send, EVENTS, **length)
    assert (first.status, first.body) == (200, EVENTS)
    assert compressed(send, EVENTS, **length).replayed
    assert compressed(send, OTHER_EVENTS, **length).problem == MISMATCH


@both_modes
def test_cut_is_noticed_if_the_server_passes_its_socket_as_a_file(case, mode):
    """Phusion Passenger and wsgiref do so."""
    send = django_sender(case, mode, lambda request: request.body)
    client, server = socket.socketpair()
    with client:
        client.sendall(b"count=1")
    with server, server.makefile("rb") as stream:
        assert send(b"count=12", FORM, stream=stream).problem == CUT
    assert send(b"count=12", FORM).body == b"count=12"


@both_modes
@pytest.mark.parametrize("framework", ["django", "flask"])
def test_cut_is_noticed_behind_a_size_limit(case, mode, framework):
    def parse_form_first(app):
        app.before_request(lambda: flask.request.form.get("csrf_token"))

    if framework == "django":
        send = django_sender(case, mode, lambda request: request.POST["count"])
    else:
        send = flask_sender(case, mode, lambda request: request.form["count"], prepare=parse_form_first)
    stream = LimitedStream(Socket(b"count=1"), 1_000_000, is_max=True)
    assert send(b"count=12", FORM, stream=stream).problem == CUT
    assert send(b"count=12", FORM).body == b"12"


class CustomStream(Socket):
    """It has no seekable(), so the Flask adapter counts its bytes."""

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def __len__(self):
        return len(self._data.getvalue()) - self.position


def read_in_block(stream):
    with stream as opened:
        return opened.read()


STREAM_USES = {
    "with": read_in_block,
    "len": lambda stream: stream.read(len(stream)),
    "copy": lambda stream: copy.copy(stream).read(),
    "isinstance": lambda stream: stream.read() if isinstance(stream, CustomStream) else b"",
}


@pytest.mark.parametrize("use", STREAM_USES)
def test_unprotected_route_of_flask_can_use_the_special_methods_of_its_stream(use):
    send = unprotected_flask(lambda: STREAM_USES[use](flask.request.stream))
    response = send(EVENTS, JSON, key=None, stream=CustomStream(EVENTS))
    assert (response.status, response.body) == (200, EVENTS)


@both_modes
def test_body_that_was_consumed_in_a_with_block_is_not_taken_for_cut(case, mode):
    def consume_first(app):
        app.before_request(lambda: read_in_block(flask.request.stream) and None)

    send = flask_sender(case, mode, pytest.fail, prepare=consume_first)
    assert send(EVENTS, JSON, stream=CustomStream(EVENTS)).status == 500


@both_modes
def test_cut_is_noticed_in_a_stream_that_is_false_at_its_end(case, mode):
    assert flask_sender(case, mode, pytest.fail)(EVENTS, JSON, stream=CustomStream(EVENTS[:-1])).problem == CUT
