"""The length of a buffered or replayed response agrees with its headers. The conformance suite adds real servers."""

import pytest


@pytest.mark.parametrize("mode", ["transaction", "attempt"])
def test_stream_with_transfer_encoding(case, framework, mode):
    """A view that forwards the response of another service can copy this header."""
    case.respond = lambda _: (200, {"Transfer-Encoding": "chunked"}, iter([b"ab", b"c"]))
    send = case.serve(framework, mode=mode)
    first, retry = send(), send()
    assert (first.body, "Content-Length" in first.headers) == (b"abc", False)
    assert (retry.body, retry.headers.get("Content-Length", "3")) == (b"abc", "3")
    assert "Transfer-Encoding" not in retry.headers


def test_status_without_a_body(case):
    """Django's and Flask's test clients would remove the body themselves."""
    case.respond, send = lambda _: (204, {}, b"{}"), case.serve("fastapi", mode="transaction")
    send()
    retry = send()
    assert (retry.status, retry.replayed, retry.body, "Content-Length" in retry.headers) == (204, True, b"", False)
