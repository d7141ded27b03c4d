"""Records that were stored by the packages of earlier releases, or imported from an application's own key table."""

import base64
import functools
import json
import os
from pathlib import Path

import pytest
from support import HERE, LONG, Client, multipart

# The frozen records hold the fingerprints of these requests, so never change one.
ROWS = [{"sku": f"é-{n}", "quantity": n, "price": n / 8, "tags": [None, True]} for n in range(27_000)]
REQUESTS = {
    "json": {"data": '{"b": [1.0, 9007199254740993, "é\\u0000"], "a": {"z": null, "y": 1e2}}'.encode()},
    "form": {"data": b"b=x+y&a=%C3%A9&a=2&empty=", "media": "application/x-www-form-urlencoded"},
    "multipart": multipart("frozen", ("noté", None, "a é".encode()), ("file", "é.png", b"\0\xff\r\n--x")),
    "binary": {"data": bytes(range(256)), "media": "application/octet-stream"},
    # 2 MB. With this media type, the size limits of the frameworks' JSON parsers do not apply.
    "large_json": {"data": json.dumps({"rows": ROWS, "a": 1}).encode(), "media": "application/vnd.rows+json"},
}
PATH = "/probe/default/%C3%A9?b=2&a=x+y"
FROZEN = sorted(
    HERE.parent.glob("upgrade/*/http_records.jsonl"), key=lambda path: list(map(int, path.parent.name.split(".")))
)


@functools.cache
def read(release):
    return [json.loads(line) for line in release.read_text().splitlines()]


def send(app, database, scope, case):
    client = Client(app, database)
    client.name = scope
    return client, client.send(PATH, key=case, **REQUESTS[case])


@pytest.mark.parametrize("release", FROZEN, ids=lambda path: path.parent.name)
def test_released_records_are_replayed(app, database, release):
    lines = read(release)
    later = [line["record"]["request"] for each in FROZEN[FROZEN.index(release) + 1 :] for line in read(each)]
    assert {line["record"]["request_key"] for line in lines} == set(REQUESTS)
    # Adapters that have stored the same fingerprint need one request between them.
    for line in {json.dumps(line["record"]["request"]): line for line in lines}.values():
        record = line["record"]
        if record["request_key"] == "large_json" and record["request"] in later and not LONG:
            continue  # A later release's test computes the same fingerprint, which takes a second.
        database.execute(
            "INSERT INTO idempotency.idempotency_record"
            " SELECT * FROM jsonb_populate_record(NULL::idempotency.idempotency_record, %s) ON CONFLICT DO NOTHING",
            [json.dumps(record)],
        )
        client, replay = send(app, database, record["scope"], record["request_key"])
        assert (replay.status, replay.replayed, client.count()) == (201, True, 0), record
        assert (replay.body, replay.headers["Location"]) == (base64.b64decode(line["sent"]), "/a: b")


# A release step: see .github/RELEASING.md.
if destination := os.environ.get("FREEZE_RECORDS"):

    def test_freeze_records(app, database):
        for case in REQUESTS:
            client, response = send(app, database, f"{Path(destination).parent.name}-{app.name}", case)
            assert (response.status, response.replayed) == (201, False)
            query = "SELECT to_jsonb(r) FROM idempotency.idempotency_record AS r WHERE (scope, request_key) = (%s, %s)"
            record = database.execute(query, [client.name, case]).fetchone()[0]
            with open(destination, "a") as file:
                print(json.dumps({"record": record, "sent": base64.b64encode(response.body).decode()}), file=file)


@pytest.mark.extension
def test_imported_key_is_replayed(client, database):
    """Follows "Keys of HTTP routes" in docs/moving-in.md. PostgreSQL breaks this much base64 into lines."""
    body = json.dumps({"note": "é" * 200}, ensure_ascii=False)
    query = f"""
        SELECT '{client.name}', 'k', NULL,
               jsonb_build_object('version', 1, 'headers', ARRAY['content-type: application/json'],
                                  'body', encode(convert_to('{body}', 'UTF8'), 'base64')), 201, now()"""
    with database.transaction():
        database.execute("SET LOCAL ROLE owner")
        database.execute("SELECT idempotency.import_requests('http:v1', %s)", [query])
    replay = client.send()
    assert (replay.status, replay.replayed, replay.body, client.count()) == (201, True, body.encode(), 0)
    assert replay.headers["Content-Type"].startswith("application/json")
