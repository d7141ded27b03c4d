"""A request that does not arrive whole leaves its key unused, and its retry runs the handler once."""

import itertools
import json
import random
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from functools import cache
from pathlib import Path
from typing import NamedTuple

import pytest
from support import LONG, App, Client, multipart, until
from wire import Http1, Http2

pytestmark = pytest.mark.once

SAMPLE = 8
TEXT = b"x" * 2000
PYTHON = "django", "ninja", "flask", "fastapi"
# The other frameworks parse a body before their middleware can, or leave it to the handler.
EARLY_READERS = *PYTHON, "express", "hono"


class Cut(NamedTuple):
    kind: str
    framing: str
    position: str
    # What earlier middleware does. If it "passes" the request on, the cut finds a parser or the adapter reading.
    middleware: str
    ending: str


@cache
def body_of(kind: str) -> tuple[str, bytes]:
    if kind.endswith("upload"):
        # Above 16 MiB, the Python adapters leave the bytes to the framework's parser.
        content = b"x" * (17 << 20) if kind == "large upload" else TEXT
        form = multipart("b", ("note", None, b"first"), ("file", "a.png", content))
        return form["media"], form["data"]
    return {
        "json": ("application/json", b'{"note": "%b"}' % TEXT),
        "form": ("application/x-www-form-urlencoded", b"a=1&note=" + TEXT),
        # Fastify's parser for this type passes the stream to the handler.
        "stream": ("text/csv", TEXT),
        "bytes": ("application/octet-stream", TEXT),
    }[kind]


def all_cuts(app: App, protocol: type[Http1]) -> Iterator[Cut]:
    kinds = ["json", "form", "upload", "bytes"] + ["large upload"] * (app.framework in PYTHON and protocol is Http1)
    kinds += ["stream"] * (app.framework == "fastify")
    positions = "start", "middle", "last byte", "terminator"
    middleware = ["passes", "waits"] + ["reads"] * (app.framework in EARLY_READERS)
    # Over HTTP/2, "chunked" means only that there is no length. Django then ignores the body, even a whole one.
    framings = ["length"] + ["chunked"] * (app.framework != "django" or protocol is Http1)
    for values in itertools.product(kinds, framings, positions, middleware, protocol.ENDINGS):
        cut = Cut(*values)
        if (cut.framing, cut.position) == ("length", "terminator"):
            continue
        # The client could not send that much to a server that does not read it.
        if cut.kind != "large upload" or (cut.framing == "length" and cut.middleware != "waits"):
            yield cut


def is_hidden_by_server(app: App, protocol: type[Http1], cut: Cut) -> bool:
    """Whether the body seems to end normally, so that only the adapter can notice the cut. These cases always run."""
    match app.framework, protocol is Http2:
        case "django" | "ninja", False:
            return (cut.framing, cut.ending) == ("length", "close")
        case "flask", False:
            is_parsed = cut.kind == "large upload" or (cut.kind in ("form", "upload") and cut.middleware == "reads")
            return (cut.framing, cut.ending) == ("length", "close") and is_parsed
        case "hono", _:
            # An upload would seem empty, which is malformed.
            seems_empty = cut.middleware == "waits" and cut.kind != "upload"
            return seems_empty or (cut.middleware, cut.ending) == ("reads", "NO_ERROR")
        case "fastify", True if cut.middleware == "waits":
            return cut.kind == "stream"
        case "fastify", True:
            return cut.framing == "chunked" and (cut.kind in ("form", "bytes") or cut.position == "terminator")
    return False


class Uploader:
    """Sends each cut's request with its own key. apps/traced.py describes the headers."""

    def __init__(self, client: Client, protocol: type[Http1], mode: str, folder: Path) -> None:
        self.client, self.protocol, self.mode, self.folder = client, protocol, mode, folder

    def key(self, cut: Cut) -> str:
        return "-".join(cut).replace(" ", "_")

    def name(self, cut: Cut) -> str:
        return f"{self.client.name}-{self.key(cut)}"

    def begin(self, cut: Cut, is_chunked: bool, headers: dict[str, str]) -> Http1:
        media, data = body_of(cut.kind)
        steps = [("print", f"ran {self.name(cut)}"), ("commit", self.client.insert(self.key(cut)))]
        headers = headers | {
            "authorization": f"Bearer {self.client.name}",
            "idempotency-key": self.key(cut),
            "content-type": media,
            "x-plan": json.dumps({"steps": steps, "raise": None, "status": 201, "body": "binary"}),
        }
        if cut.middleware == "reads":
            headers["x-read"] = "yes"
        path = f"/probe/{self.mode}{'large' if cut.kind == 'large upload' else 'default'}/1"
        return self.protocol(self.client.app.port, path, headers, None if is_chunked else len(data))

    def send_part(self, cut: Cut) -> Http1:
        app, data, gate = self.client.app, body_of(cut.kind)[1], self.folder / self.name(cut)
        start, waiting = app.written, {"x-gate": str(gate)} if cut.middleware == "waits" else {}
        request = self.begin(cut, cut.framing == "chunked", {"x-trace": self.name(cut)} | waiting)
        size = {"start": 0, "middle": len(data) // 2, "last byte": len(data) - 1, "terminator": len(data)}[cut.position]
        # The server may reject the request from its head alone.
        with suppress(ConnectionError):
            request.send(data[:size], missing=int(cut.position == "last byte"))
        until(lambda: f"arrived {self.name(cut)}\n" in app.output(start))
        with suppress(OSError):
            request.cut(cut.ending)
        gate.touch()
        return request

    def send_parts(self, cuts: list[Cut]) -> None:
        """Returns when the server has finished with these requests."""
        start = self.client.app.written
        with ExitStack() as connections:
            for cut in cuts:
                connections.enter_context(closing(self.send_part(cut)))
            until(lambda: all(self.reported("finished", cuts, start)))

    def send_whole(self, cut: Cut) -> int:
        # Django rejects a chunked body.
        is_chunked = cut.framing == "chunked" and self.client.app.framework not in ("django", "ninja")
        with closing(self.begin(cut, is_chunked, {})) as request:
            request.send(body_of(cut.kind)[1])
            return request.finish()

    def reported(self, event: str, cuts: list[Cut], start: int) -> list[int]:
        """Returns how often the application has printed the event for each cut since `start`."""
        assert self.client.app.process.poll() is None, "the application has exited"
        lines = Counter(self.client.app.output(start).splitlines())
        return [lines[f"{event} {self.name(cut)}"] for cut in cuts]


def check(client: Client, protocol: type[Http1], mode: str, generator: random.Random, folder: Path) -> None:
    everything, uploader = list(all_cuts(client.app, protocol)), Uploader(client, protocol, mode, folder)
    sample = everything if LONG else generator.sample([it for it in everything if it.kind != "large upload"], SAMPLE)
    cuts = [cut for cut in everything if cut in sample or is_hidden_by_server(client.app, protocol, cut)]
    written = client.app.written
    # An open connection can occupy one of Gunicorn's threads. Node needs a garbage collection for each batch.
    size = 5 if client.app.framework in PYTHON else 100
    for start in range(0, len(cuts), size):
        uploader.send_parts(cuts[start : start + size])
    early_runs = uploader.reported("ran", cuts, written)
    records = "SELECT request_key FROM idempotency.idempotency_record WHERE scope = %s"
    used = {key for (key,) in client.database.execute(records, [client.name])}

    statuses = [uploader.send_whole(cut) for cut in cuts]
    items = client.database.execute("SELECT item FROM orders WHERE customer = %s", [client.name])
    orders = Counter(item for (item,) in items)
    failures = []
    all_runs = uploader.reported("ran", cuts, written)
    for cut, early, status, runs in zip(cuts, early_runs, statuses, all_runs, strict=True):
        key = uploader.key(cut)
        is_used, rows = key in used, orders[key]
        if (early, is_used, status, runs, rows) != (0, False, 201, 1, 1):
            failures.append(f"{key}: {early=}, {is_used=}; after the retry, {status=}, {runs=}, {rows=}")
    assert not failures, "\n".join([f"{len(failures)} of {len(cuts)} cuts fail", *failures])


def test_cut_request(client: Client, mode: str, generator: random.Random, tmp_path: Path) -> None:
    check(client, Http1, mode, generator, tmp_path)


@pytest.mark.attempt
@pytest.mark.only("django_async")
def test_cut_request_to_an_asynchronous_view(client: Client, generator: random.Random, tmp_path: Path) -> None:
    check(client, Http1, "attempt_", generator, tmp_path)


@pytest.mark.only("django", "flask", "fastify", "hono", "axum")
def test_cut_http2_request(
    client: Client, mode: str, apps: Callable[..., App], generator: random.Random, tmp_path: Path
) -> None:
    client.app = apps(client.app.name, HTTP2="1")
    check(client, Http2, mode, generator, tmp_path)
