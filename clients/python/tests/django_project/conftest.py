from pathlib import Path

import pg_idempotency

pytest_plugins = ["pg_idempotency.pytest_plugin"]
pg_idempotency._database.statements._sql_edition = (Path(__file__).parents[4] / "sql/hosted/idempotency.sql").read_text
