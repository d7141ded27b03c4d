"""Rejects the statements of a callback or a handler that do not fit the transaction of its key."""
