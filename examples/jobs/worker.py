"""The Celery tasks of docs/jobs.md. Run them with: celery --app worker worker"""

# Celery has no type annotations.
# mypy: disable-error-code="import-untyped, untyped-decorator, no-any-unimported"

import os
from collections.abc import Sequence
from functools import partial

import httpx
from celery import Celery, Task
from pg_idempotency import (
    Attempt,
    NotPerformedError,
    OutcomeUnknownError,
    RequestMismatchError,
    Result,
    StaleAttemptError,
    attempt,
    consume,
)
from sqlalchemy import create_engine, text
from sqlalchemy.orm import Session

app = Celery()
# Unlike a plain connection, a pool replaces a connection that is lost.
engine = create_engine("postgresql+psycopg://", pool_pre_ping=True)


class RefusedError(Exception):
    """The provider will never accept this email."""


FINAL = OutcomeUnknownError, RequestMismatchError, RefusedError
OPTIONS = {
    "bind": True,
    # Deliver the task again if its worker is killed.
    "acks_late": True,
    "reject_on_worker_lost": True,
    # Retry InProgressError, database errors and any other error that
    # is not final, for about an hour.
    "autoretry_for": (Exception,),
    "dont_autoretry_for": FINAL,
    "retry_backoff": True,
    "max_retries": 20,
}


@app.task(**OPTIONS)
def place_order(
    task: Task, customer: str, item: str, notify: Sequence[str] = ()
) -> None:
    order = {"customer": customer, "item": item}

    def insert(session: Session) -> None:
        # Returning means "done". To run again later, raise an error.
        sql = text("INSERT INTO orders VALUES (:customer, :item)")
        session.execute(sql, order)

    with Session(engine) as session:
        consume(session, "place-order", task.request.id, order, insert,
                commit=True)

    # Also after a duplicate: the first delivery may have crashed here.
    for index, address in enumerate(notify):
        mail = {"to": address, "text": f"Ordered: {item}"}
        mail_id = f"{task.request.id}-mail-{index}"
        send_mail.apply_async([mail], task_id=mail_id)


def post_mail(url: str, current: Attempt) -> Result:
    try:
        # At most one request: httpx.post() does not retry.
        response = httpx.post(url, json=current.request,
                              follow_redirects=False, timeout=20)
    except (httpx.ConnectError, httpx.ConnectTimeout) as error:
        raise NotPerformedError("could not connect") from error
    status = response.status_code
    if status in (401, 403, 429):
        raise NotPerformedError(f"status {status}")
    if status in (400, 422):
        return Result(None, http_status=status, refused=True)
    response.raise_for_status()  # The email may have been sent.
    return Result(None, http_status=status)


# If a failover has lost the attempt, a retry would send again.
MAIL_FINAL = *FINAL, StaleAttemptError


@app.task(**OPTIONS | {"dont_autoretry_for": MAIL_FINAL})
def send_mail(task: Task, mail: dict[str, str]) -> None:
    post = partial(post_mail, os.environ["MAIL_URL"])
    with Session(engine) as session:
        outcome = attempt(session, "mail", "send-mail:v1",
                          task.request.id, mail, post)
    if outcome.state == "refused":
        raise RefusedError(f"status {outcome.http_status}")
