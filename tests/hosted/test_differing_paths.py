"""The SQL edition limits its search for differing paths, and names the array or object at which it has stopped."""

import pytest

pytestmark = pytest.mark.hosted

CALLS = [
    "SELECT FROM run_sql_once('s', 'a:v1', 'k', {}, 'SELECT 1')",
    "SELECT FROM accept_message('s', 'k', {})",
    "SELECT FROM consume_once('s', md5('k')::uuid, 1, 5, {})",
]


def nested(levels, value):
    return f"""(repeat('{{"a":', {levels}) || {value} || repeat('}}', {levels}))::jsonb"""


def leaf(value):
    return f"jsonb_build_object('leaf', {value})"


def items(count):
    return f"(SELECT jsonb_agg(jsonb_build_object('sku', n, 'note', md5(''))) FROM generate_series(1, {count}) AS n)"


MEMBERS = "(SELECT jsonb_object_agg(n, 0) FROM generate_series(1, 400000) AS n)"
ELEMENTS = "to_jsonb(array_fill(true, '{400000}'))"
# The stored body and the retry's. Each pair differs below the last member "a".
COSTLY = {
    "deep": (nested(4990, leaf(1)), nested(4990, leaf(2))),
    "deep_and_stored_large": (nested(100, leaf(items(5000))), nested(100, leaf(2))),
    "deep_and_retried_large": (nested(100, leaf(1)), nested(100, leaf(items(5000)))),
    "wide_array": (nested(1, ELEMENTS), nested(1, "'[]'")),
    "wide_object": (nested(1, MEMBERS), nested(1, f"{MEMBERS} - '1'")),
}


@pytest.fixture
def paths(tenant, edition):
    """A function that makes a call and its retry, and returns the paths in the error."""
    assert tenant("-c", "INSERT INTO account VALUES (1, 0)") == ""

    def run(call, stored, given):
        error = tenant("-v", "VERBOSITY=default", "-c", call.format(stored), "-c", call.format(given))
        return error.split("Differing paths: ")[1].split(".")[0].replace("/message", "")

    return run


@pytest.mark.parametrize("edition", ["sql_edition"], indirect=True)
@pytest.mark.parametrize("shape", COSTLY)
def test_paths_of_costly_bodies(paths, shape):
    for call in CALLS if shape == "deep" else CALLS[:1]:
        assert paths(call, *COSTLY[shape]).endswith("/a")


def test_paths_of_ordinary_bodies(paths):
    order = items(10000)
    changed = f"jsonb_set(jsonb_set({order}, '{{7,sku}}', '0'), '{{9999,note}}', '0')"
    assert paths(CALLS[0], nested(3, order), nested(3, changed)) == "/a/a/a/7/sku, /a/a/a/9999/note"
    assert paths(CALLS[1], nested(50, leaf(1)), nested(50, leaf(2))) == "/a" * 50 + "/leaf"
