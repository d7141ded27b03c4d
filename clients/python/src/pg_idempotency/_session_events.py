"""Listens to one session for the length of a request. event.listen() and event.remove() are too slow for that."""

from collections.abc import Callable
from contextlib import ExitStack
from functools import partial
from typing import Literal, get_args

from sqlalchemy import event
from sqlalchemy.orm import Session

Name = Literal["after_commit", "after_transaction_create", "after_transaction_end"]
_LISTENERS = "pg_idempotency.listeners"


def listen(session: Session, name: Name, listener: Callable[..., None], until: ExitStack) -> None:
    listeners = session.info.setdefault(_LISTENERS, [])
    listeners.append((name, listener))
    until.callback(listeners.remove, (name, listener))


def _dispatch(name: Name, session: Session, *arguments: object) -> None:
    for wanted, listener in tuple(session.info.get(_LISTENERS, ())):
        if wanted == name:
            listener(session, *arguments)


for _name in get_args(Name):
    event.listen(Session, _name, partial(_dispatch, _name))
