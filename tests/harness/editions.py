"""Installs either edition in the schema idempotency, as the manual does."""

from harness.shell import Shell

EXTENSION, SQL_EDITION = EDITIONS = "extension", "sql_edition"
_COMMANDS = {EXTENSION: "CREATE EXTENSION idempotency", SQL_EDITION: r"\i sql/hosted/idempotency.sql"}


def install_edition(sh: Shell, edition: str, contents: str = "", **env: object) -> None:
    """Installs an edition, and then runs `contents` with its schema as the search_path. `env` can set PGUSER."""
    script = f"""CREATE SCHEMA IF NOT EXISTS idempotency;
                 SET search_path = idempotency;
                 {_COMMANDS[edition]};
                 {contents}"""
    sh.run('sql <<<"$1"', script, **env)
