"""What each framework's page says about production. test_manual.py also runs each page's block."""

import re

import pytest
from docs.procedures import prose, query, steps
from harness.editions import SQL_EDITION, install_edition

pytestmark = pytest.mark.docs

# Each page, with the option that keeps a response out of the database.
OPTIONS = {
    **dict.fromkeys(("django", "fastapi", "flask"), "store_body=False"),
    **dict.fromkeys(("express", "fastify", "nestjs", "hono", "fetch"), "storeBody: false"),
    "axum": "store_body(false)",
}


@pytest.mark.parametrize("page", OPTIONS)
def test_page_warns_of_stored_secrets(page: str) -> None:
    assert "stored in clear" in prose(page)
    assert f"`{OPTIONS[page]}`" in prose(page)


def test_production_blocks_agree() -> None:
    assert len({tuple(steps(page, "Before you deploy")) for page in OPTIONS}) == 1


def test_production_block_works_without_a_superuser(sh, database):
    """Each part runs as the role that its comment names, on the SQL edition that the pages' migrations install."""
    [block] = steps("django", "Before you deploy")
    as_administrator, as_owner, as_jobs = re.split(r"\n\n(?=-- As )", block)
    query(sh, f"CREATE ROLE owner LOGIN; ALTER DATABASE {sh.env['PGDATABASE']} OWNER TO owner;")
    install_edition(sh, SQL_EDITION, PGUSER="owner")

    query(sh, as_administrator)
    query(sh, as_owner, PGUSER="owner")

    assert "0 records purged" in query(sh, as_jobs, PGUSER="jobs")
    assert query(sh, "SELECT idempotency.accept_message('shop', 'm-1');", PGUSER="webapp").strip() == "t"
