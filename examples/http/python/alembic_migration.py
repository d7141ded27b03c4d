"""The upgrade function of an Alembic migration that installs the SQL edition and sets the contracts."""

from datetime import timedelta

import pg_idempotency
from alembic import op


def upgrade() -> None:
    pg_idempotency.install(op.get_bind())
    pg_idempotency.configure_operation(op.get_bind(), "app:v1", retention=timedelta(days=7), reconcile=False)
    pg_idempotency.set_retention(op.get_bind(), "http:v1", timedelta(days=7))
