"""The upgrade function of an Alembic migration that installs the SQL edition and sets a retention."""

from datetime import timedelta

import pg_idempotency
from alembic import op


def upgrade() -> None:
    pg_idempotency.install(op.get_bind())
    pg_idempotency.set_retention(op.get_bind(), "http:v1", timedelta(days=7))
