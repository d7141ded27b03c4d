"""The routes /probe/VARIANT/NAME, which the tests add to each example application.

The handler follows the JSON plan in the header X-Plan. Headers are not fingerprinted, so a retry can have another plan.

    steps   [kind, SQL] pairs. "commit" and "rollback" run the SQL in the handler's own transaction, "plain" runs it
            without one, and "caught" also swallows its error. "attempt" calls attempt().
    raise   an HTTP status to raise after the steps
    status  the status to return
    headers further response headers
    body    a name in BODIES, or "echo" for the request body
"""

import itertools
import os
import time

VARIANTS = {
    "default": {},
    "required": {"required": True},
    "waiting": {"wait_timeout": 60},
    "rollback": {"rollback_client_errors": True},
    "small": {"max_request_bytes": 1000, "max_response_bytes": 1000},
    "impatient": {"response_timeout": 0.2},
    "strict": {"operation": "strict:v1"},
    "partial": {"operation": "partial:v1"},
    "tenant": {"scope_setting": "app.tenant"},
    "schema": {"schema": 'Web "$1" %s ?'},
    "uninstalled": {"schema": "missing"},
}
HEADERS = {"Location": "/a: b", "Set-Cookie": "session=secret", "Content-Type": "application/octet-stream"}


def slow():
    while True:
        yield b"x"
        time.sleep(0.02)


def broken():
    yield b"x"
    raise RuntimeError("the stream failed")


BODIES = {
    "binary": lambda: b"\0\xff" + os.urandom(16),
    "empty": lambda: b"",
    "large": lambda: os.urandom(3_000_000),
    "stream": lambda: iter([b"\0\xff", os.urandom(16)]),
    "endless": lambda: itertools.repeat(b"x" * 65536),
    "slow": slow,
    "broken": broken,
}
