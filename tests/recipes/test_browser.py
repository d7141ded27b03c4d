"""examples/browser in Chromium. The server is the POST endpoint of docs/drivers.md, behind a scripted gateway."""

import json
import os
import shutil
from contextlib import ExitStack, closing
from types import SimpleNamespace

import pg_idempotency as errors
import pytest
from faults import PATIENCE, count, http_server, paused, until, value, waiting
from manual import ROOT, Recipe, blocks, program
from pg_idempotency.http import problem
from playwright.sync_api import sync_playwright

pytestmark = pytest.mark.extension
REPLAYED = {"Idempotent-Replayed": "true"}
PAGE = f"""<button>Order</button><script type="module">
    import {{ sendOnce }} from '/send-once.mjs';
    Math.random = () => 0;  // No pause between tries.
    window.send = (options, user = 'ada', quantity = 2) =>
        sendOnce(user, 'checkout', '/orders', {{ quantity }},
                 {{ timeoutMs: {PATIENCE}_000, headers: {{ user }}, ...options }});
    window.results = [];
    document.querySelector('button').onclick = async () => {{
        const userId = 'ada';
        {blocks("clients.md", "Browsers", "js")[0]}
        results.push(result.state);
    }};
</script>"""


def error(kind):
    response = problem(kind("failed"))
    return response.status, {}, response.body.decode()


@pytest.fixture(scope="module")
def tab():
    """The tests share it, because a new tab starts a process."""
    # A request for another host never leaves the machine.
    flags = ["--disable-gpu", "--no-proxy-server", "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1"]
    path = shutil.which(os.environ.get("CHROMIUM", "chromium"))
    with sync_playwright() as playwright, playwright.chromium.launch(executable_path=path, args=flags) as browser:
        context = browser.new_context()
        context.set_default_timeout(PATIENCE * 1000)
        yield context.new_page()


@pytest.fixture
def site(database, tab):
    """`script` has a (reaches the server, response) pair for each POST; None loses the response."""
    Recipe("drivers.md", "A POST endpoint").define(database)
    names = program("drivers.md", "A POST endpoint")
    database.execute("TRUNCATE customer_order")

    def respond(request, body):
        if request.path == "/send-once.mjs":
            return 200, {"Content-Type": "text/javascript"}, (ROOT / "examples/browser/send-once.mjs").read_text()
        if request.command == "GET":
            return 200, {"Content-Type": "text/html"}, PAGE
        user, key = request.headers.get("user", "ada"), request.headers["Idempotency-Key"]
        site.keys.append(key)
        reaches, response = site.script.pop(0) if site.script else (True, "real")
        if reaches:
            status, result = names["protect"](names["place_order"], user, key, "POST", request.path, body)
        return (status, {}, json.dumps(result)) if response == "real" else response

    def open_tab():
        other = stack.enter_context(closing(tab.context.new_page()))
        other.goto(url)
        return other

    with http_server(respond) as url, ExitStack() as stack:
        site = SimpleNamespace(script=[], keys=[], tab=tab, open_tab=open_tab)
        tab.goto(url)
        tab.evaluate("localStorage.clear()")  # An earlier test may have had the same port.
        site.send = lambda arguments="": site.tab.evaluate(f"send({arguments})")["state"]
        yield site


def test_three_clicks_a_reload_and_another_tab(database, site):
    with paused(database, "customer_order"):
        site.tab.click("button", click_count=3)
        until(lambda: waiting(database))
        site.tab.reload()
        tabs = [site.tab, site.open_tab()]
        for tab in tabs:
            tab.evaluate("window.result = send({ tries: 1000 }), null")
        until(lambda: len(site.keys) >= 3)
    assert [tab.evaluate("result")["state"] for tab in tabs] == ["done", "done"]
    assert (len(set(site.keys)), count(database, "customer_order")) == (1, 1)

    site.tab.click("button")
    site.tab.wait_for_function("results.length")
    assert (site.tab.evaluate("[results, localStorage.length]"), count(database, "customer_order")) == (
        [["done"], 0],
        2,
    )


def test_retried_failures(database, site):
    truncated = 201, {"Content-Length": 99}, "{"
    failures = [None, truncated, *((status, {}, "<html>") for status in (408, 429, 500, 502, 503, 504))]
    failures += map(error, (errors.InProgressError, errors.UnavailableError, errors.NotPerformedError))
    for orders, failure in enumerate(failures, 1):
        site.script.append((True, failure))
        assert (site.send(), count(database, "customer_order")) == ("done", orders), failure


def test_timeout(database, site):
    with paused(database, "customer_order"):
        assert site.send("{ timeoutMs: 100, tries: 2 }") == "pending"
    assert (site.send(), count(database, "customer_order")) == ("done", 1)


def test_stops_and_keeps_its_key(database, site):
    kinds = errors.OutcomeUnknownError, errors.RequestMismatchError, errors.GoneError, errors.ConfigurationError
    for response in [(500, REPLAYED, ""), (302, {"Location": "/login"}, ""), *map(error, kinds)]:
        site.keys.clear()
        site.script.append((False, response))
        assert (site.send(), len(site.keys)) == ("unknown", 1), response
        assert (site.send(), site.keys[1]) == ("done", site.keys[0])


def test_client_error_after_a_lost_response(database, site):
    for orders, status in enumerate([400, 401, 403, 404, 422], 1):
        site.script += [(True, (504, {}, "")), (False, (status, {}, "")), (False, (status, {}, ""))]
        assert [site.send() for _ in range(3)] == ["unknown", "unknown", "done"]
        assert count(database, "customer_order") == orders


def test_client_error_after_another_tab_has_sent_the_request(database, site):
    site.script += [(False, (429, {}, "")), (True, (504, {}, "")), (False, (401, {}, ""))]
    site.tab.evaluate("window.setTimeout = (resume) => (window.resume = resume), window.result = send(), null")
    until(lambda: site.tab.evaluate("'resume' in window"))
    other = site.open_tab()
    assert other.evaluate("send({ tries: 1 })")["state"] == "pending"
    assert site.tab.evaluate("resume(), result")["state"] == "unknown"
    assert (other.evaluate("send()")["state"], count(database, "customer_order")) == ("done", 1)


def test_final_client_error_lets_the_user_correct_the_form(site):
    for earlier, headers in ([], {}), ([429], {}), ([504], REPLAYED):
        site.script += [*((False, (status, {}, "")) for status in earlier), (False, (402, headers, ""))]
        assert (site.send(), site.tab.evaluate("localStorage.length")) == ("done", 0)


def test_unfinished_request_belongs_to_its_user_and_keeps_its_body(database, site):
    site.script.append((True, (502, {}, "")))
    assert (site.send("{ tries: 1 }"), site.send("{}, 'bob', 3")) == ("pending", "done")
    assert site.tab.evaluate("send({}, 'ada', 4)")["sent"] == {"quantity": 2}
    assert value(database, "SELECT array_agg(customer || quantity ORDER BY customer) FROM customer_order") == [
        "ada2",
        "bob3",
    ]


def test_old_request_is_not_sent_again(site):
    site.script.append((True, (502, {}, "")))
    assert site.send("{ tries: 1 }") == "pending"
    site.tab.evaluate("{ const later = Date.now() + 13 * 3_600_000; Date.now = () => later; null }")
    assert (site.send(), len(site.keys), site.tab.evaluate("localStorage.length")) == ("expired", 1, 0)
