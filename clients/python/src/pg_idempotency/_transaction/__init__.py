"""The core of mode="transaction", which all adapters share.

A `Reservation` reserves the key, and decides from the response whether the transaction commits. Meanwhile, a `Guard`
watches the handler's statements. Django has its own subclass, and FastAPI and Flask share `SessionReservation`,
which adds the handling of exceptions to `SessionCommit`, and leaves the writes of error handlers to `ErrorHandlers`.

The handler's own transactions become savepoints. In these modules, work that the application "has committed" is
therefore work whose savepoint it has released: it would be durable without a key, but now depends on the real COMMIT.
"Clean-up" is application code that follows the handler: a FastAPI dependency after its `yield`, or a Flask teardown
function. It may still commit the session, so a response can be "held" until it has run.
"""
