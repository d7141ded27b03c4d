"""Helpers for the ORM objects that a SQLAlchemy session has loaded or changed."""

from sqlalchemy.orm import Session

from .._support.replaced import replaced


def has_unflushed(session: Session) -> bool:
    """Whether the session has new, deleted or modified objects that it has not sent to the database."""
    return bool(session.new or session.deleted or any(map(session.is_modified, session.dirty)))


def commit_without_expiring(session: Session) -> None:
    """Commits without expiring loaded objects, which an asynchronous handler could not reload."""
    if session.in_transaction():
        with replaced(session, "expire_on_commit", False):
            session.commit()
