"""The SQL edition limits its search for differing paths, and names the array or object at which it has stopped."""

import pytest
from harness.definitions import read_limits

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


# Each costly body exceeds the limit on the search's work, in idempotency_differences(): by its depth, by the product of
# its depth and size, or by the number of children of one value.
NEARLY_MOST_LEVELS = read_limits()["max_body_levels"]["value"] - 10
MANY_LEVELS, MANY_ITEMS = 100, 5000
MANY_CHILDREN = 400_000
# The search must still reach every difference in bodies of these sizes.
ORDINARY_ITEMS = 10_000
ORDINARY_LEVELS = 50

MEMBERS = f"(SELECT jsonb_object_agg(n, 0) FROM generate_series(1, {MANY_CHILDREN}) AS n)"
ELEMENTS = f"to_jsonb(array_fill(true, '{{{MANY_CHILDREN}}}'))"
# The stored body and the retry's. Each pair differs below the last member "a".
COSTLY = {
    "deep": (nested(NEARLY_MOST_LEVELS, leaf(1)), nested(NEARLY_MOST_LEVELS, leaf(2))),
    "deep_and_stored_large": (nested(MANY_LEVELS, leaf(items(MANY_ITEMS))), nested(MANY_LEVELS, leaf(2))),
    "deep_and_retried_large": (nested(MANY_LEVELS, leaf(1)), nested(MANY_LEVELS, leaf(items(MANY_ITEMS)))),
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


def check_paths_in_a_long_array(paths):
    order, early, last = items(ORDINARY_ITEMS), 7, ORDINARY_ITEMS - 1
    changed = f"jsonb_set(jsonb_set({order}, '{{{early},sku}}', '0'), '{{{last},note}}', '0')"
    assert paths(CALLS[0], nested(3, order), nested(3, changed)) == f"/a/a/a/{early}/sku, /a/a/a/{last}/note"


def check_path_in_a_deep_message(paths):
    stored, given = nested(ORDINARY_LEVELS, leaf(1)), nested(ORDINARY_LEVELS, leaf(2))
    assert paths(CALLS[1], stored, given) == "/a" * ORDINARY_LEVELS + "/leaf"


def test_paths_of_ordinary_bodies(paths):
    check_paths_in_a_long_array(paths)
    check_path_in_a_deep_message(paths)
