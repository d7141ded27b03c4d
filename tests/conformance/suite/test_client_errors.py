"""What a 4xx response does to the handler's writes in transaction mode."""

import pytest
from support import NODE, PYTHON, VIOLATION, Client


@pytest.fixture(params=["status", "raises"], ids=["returned", "raised"])
def ending(request):
    """The member of the plan that holds the 4xx."""
    return request.param


@pytest.fixture
def committing(app):
    """The prefix of the variants in which a handler commits its own writes."""
    return "committing_" * (app.framework in NODE)


def is_undone_without_a_key(app, ending):
    """Under ATOMIC_REQUESTS, REST framework rolls back after an exception."""
    return app.name == "django_atomic" and ending == "raises"


@pytest.mark.only(*PYTHON, *NODE)
@pytest.mark.parametrize("status", [400, 401, 403, 409, 429])
def test_key_does_not_change_the_committed_writes(client, app, database, committing, ending, status):
    without_key, plan = Client(app, database), {ending: status}
    assert without_key.send(f"{committing}default", key=None, **plan).status == status
    assert client.send(f"{committing}default", **plan).status == status
    assert client.count() == without_key.count() == (0 if is_undone_without_a_key(app, ending) else 1)


@pytest.mark.only(*PYTHON, *NODE)
def test_response_is_stored_with_the_committed_writes(client, app, committing, ending):
    first = client.send(f"{committing}default", **{ending: 429})
    if is_undone_without_a_key(app, ending):
        return client.assert_rolled_back()
    retry = client.send(f"{committing}default")
    assert (retry.status, retry.replayed, retry.body, client.count()) == (429, True, first.body, 1)


@pytest.mark.parametrize("variant", ["default", "required", "keep"])
def test_nothing_is_stored_without_writes(client, variant, ending):
    assert client.send(variant, steps=[("plain", "SELECT count(*) FROM orders")], **{ending: 404}).status == 404
    client.assert_rolled_back(variant)


@pytest.mark.only(*PYTHON, *NODE)
def test_nothing_is_stored_after_the_handler_has_rolled_back(client, committing, ending):
    assert client.send(f"{committing}default", steps=[("rollback", client.insert())], **{ending: 409}).status == 409
    client.assert_rolled_back(f"{committing}default")


@pytest.mark.only(*NODE, "axum")
@pytest.mark.parametrize("variant", ["default", "required"])
def test_error_rolls_back_a_transaction_that_the_handler_was_handed(client, variant):
    assert client.send(variant, raises=403).status == 403
    client.assert_rolled_back(variant)


@pytest.mark.only("axum")
@pytest.mark.parametrize("key", ["k", None])
def test_only_commit_keeps_the_writes_in_axum(client, key):
    assert (client.send(key=key, status=403).status, client.count()) == (403, 0)
    assert (client.send(key=key, status=403, marked=True).status, client.count()) == (403, 1)
    assert client.send().replayed == bool(key)


@pytest.mark.only(*NODE)
@pytest.mark.parametrize("key", ["k", None])
def test_sent_response_commits_on_a_plain_pool(client, key):
    assert (client.send(key=key, status=403).status, client.count()) == (403, 1)
    assert client.send(key=key).replayed == bool(key)


@pytest.mark.only(*PYTHON, *NODE)
def test_required_route_keeps_the_committed_writes(client, app, committing, ending):
    assert client.send(f"{committing}required", **{ending: 403}).status == 403
    if is_undone_without_a_key(app, ending):
        return client.assert_rolled_back(f"{committing}required")
    retry = client.send(f"{committing}required")
    assert (retry.status, retry.replayed, client.count()) == (403, True, 1)


@pytest.mark.only(*PYTHON, *NODE)
@pytest.mark.parametrize("kind", ["caught", "caught orm"])
@pytest.mark.parametrize("status", [201, 409])
def test_failed_statement_has_the_same_effect_with_a_key(client, app, database, committing, kind, status):
    if app.name == "django_atomic" and status == 201:
        pytest.skip("without a key, the view's success hides the rollback")
    without_key, plan = Client(app, database), {"then": [(kind, VIOLATION)], "status": status}
    expected = without_key.send(f"{committing}default", key=None, **plan).status
    assert client.send(f"{committing}default", **plan).status == expected == status
    assert client.count() == without_key.count()


def test_option_rolls_back(client, ending):
    assert client.send("rollback", marked=True, **{ending: 403}).status == 403
    client.assert_rolled_back("rollback")


def test_option_keeps_the_writes(client, app, ending):
    assert client.send("keep", **{ending: 403}).status == 403
    if is_undone_without_a_key(app, ending):
        return client.assert_rolled_back("keep")
    retry = client.send("keep")
    assert (retry.status, retry.replayed, client.count()) == (403, True, 1)


@pytest.mark.parametrize("variant", ["strict", "required_strict"])
def test_transient_status_rolls_back_without_an_error(client, variant, ending):
    assert client.send(variant, marked=True, **{ending: 423}).status == 423
    client.assert_rolled_back(variant)


@pytest.mark.only(*NODE)
def test_transient_status_rolls_back_committed_writes_of_a_required_route(client, ending):
    assert client.send("committing_required_strict", **{ending: 423}).status == 423
    client.assert_rolled_back("committing_required_strict")


@pytest.mark.parametrize("kind", ["caught", "caught orm"])
def test_response_never_hides_the_loss_of_committed_writes(client, app, kind, ending):
    """Some adapters keep the writes, because the failed statement ran in its own savepoint."""
    status = client.send("keep", then=[(kind, VIOLATION)], **{ending: 400}).status
    # Under ATOMIC_REQUESTS, the writes are also lost without a key.
    assert (status, client.count()) in ([(400, 0)] if app.name == "django_atomic" else [(400, 1), (500, 0)])


@pytest.mark.parametrize("variant", ["default", "keep"])
def test_failed_statement_without_writes_keeps_its_response(client, app, variant, ending):
    """The crate does not see the handler's statements, and cannot ask an aborted transaction what it has written."""
    expected = 500 if (app.framework, variant) == ("axum", "keep") else 409
    assert client.send(variant, steps=[("caught", VIOLATION)], **{ending: 409}).status == expected
    client.assert_rolled_back(variant)


def test_option_accepts_the_loss_after_a_failed_statement(client, ending):
    assert client.send("rollback", then=[("caught", VIOLATION)], **{ending: 400}).status == 400
    client.assert_rolled_back("rollback")
