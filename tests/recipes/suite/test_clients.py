"""docs/clients.md: each library's settings, against a server that sends the Python package's error responses.

The pauses are recorded instead of taken. RECIPES_NODE names a directory that has the libraries of package.json.
"""

import email
import io
import json
import os
import runpy
import socket
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from email.utils import formatdate
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import httpx
import pytest
import requests
import urllib3
from faults import PATIENCE, http_server
from manual import ROOT, blocks
from pg_idempotency import InProgressError, OutcomeUnknownError, RequestMismatchError, UnavailableError, http
from pg_idempotency._http.problem import final_unknown

HERE = Path(__file__).parent
NODE = os.environ.get("RECIPES_NODE", ROOT / "target/conformance/recipes_node")
IN_NODE = "ky", "got", "axios"
LIBRARIES = *IN_NODE, "httpx", "urllib3", "requests"
HEADERS, BODY = {"Idempotency-Key": "k"}, {"item": 1}
LOST, STALLED = "lost", "stalled"


def plain(status, *headers):
    return http.Response(status, list(headers), b"{}")


BUSY, UNAVAILABLE = http.problem(InProgressError()), http.problem(UnavailableError())
REPLAYED = "idempotent-replayed", "true"
CUT = "Content-Length", "99"  # The connection closes before the body is complete.
# The responses to the successive tries. The last one repeats.
LASTING = {
    "in_progress": [BUSY],
    "unavailable": [UNAVAILABLE],
    "gateway": [plain(502)],
    "timeout": [STALLED],
    "limited_briefly": [plain(429, ("retry-after", "0"))],
    "limited_with_an_invalid_time": [plain(429, ("retry-after", "soon"))],
}
ENDING = {
    "restart": [LOST, plain(502), plain(522), UNAVAILABLE, plain(500), BUSY, plain(201, REPLAYED)],
    "cut_body": [plain(201, CUT), plain(201, CUT, REPLAYED), plain(402, CUT, REPLAYED), plain(402, REPLAYED)],
    "long_retry_after": [plain(503, ("retry-after", "120")), plain(201)],
    "limited": [plain(429, ("retry-after", "15")), plain(201)],
    "limited_without_a_time": [plain(429), plain(201)],
    "limit_has_passed": [plain(429, ("retry-after", formatdate(time.time() - 60, usegmt=True))), plain(201)],
    "daily_quota": [plain(429, ("retry-after", "86400"))],
    "daily_quota_as_date": [plain(429, ("retry-after", formatdate(time.time() + 86400, usegmt=True)))],
    "stored_limit": [plain(429, ("retry-after", "1"), REPLAYED)],
    "final_500": [BUSY, final_unknown()],
    "unknown": [BUSY, http.problem(OutcomeUnknownError())],
    "own_conflict": [plain(409)],
    "stored_conflict": [plain(409, ("retry-after", "1"), REPLAYED)],
    "mismatch": [http.problem(RequestMismatchError())],
    **{method: [LOST, BUSY, plain(200)] for method in ("PUT", "PATCH", "DELETE")},
}

EXAMPLES = ROOT / "examples/http/python"
ROWS = [b"lamp\n", b"desk\n"]
# The kinds of body that each library resends, and those with which it fails instead.
RESENT = {
    "ky": ["blob", "form", "generator", "stream", "web_stream"],
    "got": ["form", "generator", "iterator", "stream", "web_stream"],
    "axios": ["blob", "form"],
    "httpx": ["file", "form", "generator", "iterator", "reader"],
    "urllib3": ["file", "form", "generator", "iterator", "reader"],
    "requests": ["file", "form", "generator", "iterator", "reader"],
}
FAILING = {
    "ky": ["broken_download"],
    "got": ["broken_download", "form_package"],
    "axios": ["form_package", "stream"],
    "httpx": ["broken_download"],
    "urllib3": ["broken_download"],
    "requests": ["broken_download"],
}


class Reader:
    """A file that cannot be rewound."""

    def __init__(self) -> None:
        self.read = io.BytesIO(b"".join(ROWS)).read

    def __iter__(self) -> Iterator[bytes]:
        yield self.read()


def broken_download() -> Iterator[bytes]:
    yield ROWS[0]
    raise TimeoutError


def body_option(library: str, kind: str) -> dict[str, object]:
    if kind == "json":
        return {"json": BODY}
    if kind == "form":
        file = b"".join(ROWS) if library == "urllib3" else Reader()
        return {"fields" if library == "urllib3" else "files": {"file": ("rows.csv", file)}}
    bodies = {
        "file": io.BytesIO(b"".join(ROWS)),
        "generator": (row for row in ROWS),
        "iterator": iter(ROWS),
        "reader": Reader(),
        "broken_download": broken_download(),
    }
    return {{"httpx": "content", "urllib3": "body", "requests": "data"}[library]: bodies[kind]}


class Observed(NamedTuple):
    status: int | None
    pauses: list[float]
    tries: list[tuple[str, object]]


def in_node(library, planned):
    shared, *each = blocks(ROOT / "examples/http/typescript/retry-javascript.md", "Retries in JavaScript", "js")
    (settings,) = (block for block in each if f"= {library}." in block)
    planned = [(method, url, round(timeout * 1000), kind) for method, url, timeout, kind in planned]
    command = "node", HERE / "send_requests.mjs", library, shared + settings, json.dumps(planned)
    return json.loads(subprocess.check_output(command, cwd=NODE, timeout=PATIENCE))


def in_python(library, planned):
    example = runpy.run_path(EXAMPLES / "retry_httpx.py") | runpy.run_path(EXAMPLES / "retry_urllib3.py")
    with httpx.Client() as client, example["RetryingPoolManager"]() as pool, requests.Session() as session:
        session.mount("http://", example["RetryingAdapter"]())
        for method, url, timeout, kind in planned:
            options, status = {"headers": HEADERS, "timeout": timeout, **body_option(library, kind)}, None
            failures = httpx.TransportError, urllib3.exceptions.HTTPError, requests.RequestException, TimeoutError
            with patch("time.sleep") as sleep, suppress(*failures):
                if library == "httpx":
                    status = example["send"](client, client.build_request(method, url, **options)).status_code
                elif library == "urllib3":
                    status = pool.request(method, url, **options).status
                else:
                    status = session.request(method, url, **options).status_code
            yield status, [call.args[0] for call in sleep.call_args_list]


@pytest.fixture(scope="module", params=LIBRARIES)
def library(request):
    return request.param


@pytest.fixture(scope="module")
def observed(library):
    scripts, finished = LASTING | ENDING, threading.Event()
    tries = {name: [] for name in [*scripts, "down"]}

    def respond(handler, body):
        name = handler.path[1:]
        if name == "timeout":
            finished.wait()
            return None
        tries[name].append((handler.headers["Idempotency-Key"], json.loads(body)))
        response = scripts[name][: len(tries[name])][-1]
        return None if response is LOST else (response.status, dict(response.headers), response.body.decode())

    with http_server(respond) as url, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        urls = {name: f"{url}/{name}" for name in scripts} | {"down": f"http://127.0.0.1:{closed.getsockname()[1]}"}
        planned = [
            (name if name.isupper() else "POST", urls[name], 0.01 if name == "timeout" else 30, "json") for name in urls
        ]
        try:
            results = list((in_node if library in IN_NODE else in_python)(library, planned))
        finally:
            finished.set()
    return {name: Observed(*result, tries[name]) for name, result in zip(urls, results, strict=True)}


@pytest.mark.parametrize("fault", [*LASTING, "down"])
def test_retries_outlast_a_lease_and_a_restart(observed, fault):
    status, pauses, _ = observed[fault]
    assert 90 <= sum(pauses) <= 120 and max(pauses) <= 11
    assert status == (None if fault in ("timeout", "down") else LASTING[fault][0].status)


@pytest.mark.parametrize("name", ENDING)
def test_retries_stop_at_a_final_response(observed, library, name):
    status, _, tries = observed[name]
    if (library, name) == ("requests", "cut_body"):  # The page states this limit.
        assert (status, len(tries)) == (None, 1)
    else:
        assert (status, tries) == (ENDING[name][-1].status, [("k", BODY)] * len(ENDING[name]))


def test_429_is_retried_after_retry_after(observed: dict[str, Observed]) -> None:
    assert observed["limited"].pauses == [15]


def received(handler: BaseHTTPRequestHandler, body: bytes) -> bytes | None:
    """Returns the body or a form's file, or None if a chunked body breaks off."""
    if handler.headers["Transfer-Encoding"] == "chunked":
        while (line := handler.rfile.readline()) != b"0\r\n":
            if not line:
                return None
            body += handler.rfile.read(int(line, 16) + 2)[:-2]
        handler.rfile.readline()
    if (kind := handler.headers.get("Content-Type", "")).startswith("multipart/"):
        (file,) = email.message_from_bytes(f"Content-Type: {kind}\r\n\r\n".encode() + body).get_payload()
        return file.get_payload(decode=True)
    return body


def test_body_is_resent_whole_or_not_at_all(library: str) -> None:
    bodies = {kind: [] for kind in RESENT[library] + FAILING[library]}

    def respond(handler, body):
        if (content := received(handler, body)) is None:
            return None
        (tries := bodies[handler.path[1:]]).append(content)
        return 503 if len(tries) < 3 else 201, {}, "{}"

    with http_server(respond) as url:
        planned = [("POST", f"{url}/{kind}", 30, kind) for kind in bodies]
        results = (in_node if library in IN_NODE else in_python)(library, planned)
        succeeded = [kind for kind, (status, _) in zip(bodies, results, strict=True) if status == 201]
    assert {kind: tries for kind, tries in bodies.items() if set(tries) - {b"".join(ROWS)}} == {}
    assert succeeded == RESENT[library]


@pytest.mark.parametrize("library", ["urllib3", "requests"])
@pytest.mark.parametrize("kind", ["file", "generator"])
def test_target_of_a_redirect_is_retried_with_the_whole_body(library: str, kind: str) -> None:
    bodies, statuses = [], [503, 201]

    def respond(handler, body):
        bodies.append(received(handler, body))
        return (307, {"Location": "/imports"}, "") if handler.path == "/" else (statuses.pop(0), {}, "")

    with http_server(respond) as url:
        ((status, _),) = in_python(library, [("POST", url, 30, kind)])
    assert status == 201
    assert bodies == [b"".join(ROWS)] * 3


def test_urllib3_follows_a_replayed_redirect():
    """urllib3 counts a redirect as a retry."""

    def respond(handler, _):
        return (303, dict([REPLAYED], Location="/order"), "") if handler.command == "POST" else (200, {}, "")

    with http_server(respond) as url:
        assert list(in_python("urllib3", [("POST", url, 30, "json")])) == [(200, [])]
