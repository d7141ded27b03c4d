"""Reads recipes from their pages, so that the tests run the text that users copy."""

import os
import re
from pathlib import Path

from psycopg import sql

ROOT = Path(__file__).resolve().parents[3]
DOCS = Path(os.environ.get("DOCS", ROOT / "docs"))
STATEMENT = re.compile(r"(?:\$\$.*?\$\$|--[^\n]*|'[^']*'|[^;\\])+(?:;|\\gset)", re.DOTALL)


def section(page, heading):
    """Returns the text from a heading to the next one. `page` is relative to docs/, or absolute."""
    text = (DOCS / page).read_text()
    found = re.search(rf"^#+ {re.escape(heading)}\n((?:```.*?```|.)*?)(?=^#+ |\Z)", text, re.DOTALL | re.MULTILINE)
    assert found, f"{page} has no heading {heading!r}"
    return found[1]


def blocks(page, heading, language):
    return re.findall(rf"^```{language}(?: results)?\n(.*?)^```", section(page, heading), re.DOTALL | re.MULTILINE)


class Recipe:
    """The SQL statements of some sections, without the blocks that demonstrate an error."""

    def __init__(self, page, *headings):
        self.source = page, headings

    @property
    def text(self):
        page, headings = self.source
        return "".join(block for heading in headings for block in blocks(page, heading, "sql"))

    @property
    def statements(self):
        return [re.sub(r"^(\s*--.*)*\s*", "", each) for each in STATEMENT.findall(self.text)]

    def define(self, database):
        """Runs the statements that create objects, contracts and grants."""
        for statement in self.statements:
            if re.match(r"CREATE|GRANT|SELECT idempotency\.(configure_operation|grant_)", statement):
                database.execute(statement)
        return self

    def find(self, text):
        """Returns the first statement that contains `text`."""
        return next(statement for statement in self.statements if text in statement)

    def between(self, first, last):
        """Returns the statements from the first that contains `first` to the next that contains `last`."""
        rest = self.statements[self.statements.index(self.find(first)) :]
        return rest[: 1 + next(index for index, statement in enumerate(rest) if last in statement)]


class Consumer(Recipe):
    """The SQL of examples/consumer, followed by these calls. The example expects the extension on the search_path."""

    def __init__(self, *calls):
        self.calls = calls

    @property
    def text(self):
        script = (ROOT / "examples/consumer/projection.sql").read_text()
        return script.replace("FROM consume_batch", "FROM idempotency.consume_batch") + "".join(self.calls)


def run(database, statements, variables=None):
    """Runs statements as psql does, and returns the variables that \\gset has set."""
    variables = dict(variables or {})

    def literal(match):
        if match[2]:
            return str(variables[match[2]])
        value = variables[match[1]]
        return sql.quote(value if value is None else str(value).replace("'", '"'))

    for statement in statements:
        cursor = database.execute(re.sub(r":'(\w+)'|(?<= ):(\w+)", literal, statement.removesuffix("\\gset")))
        if statement.endswith("\\gset"):
            variables.update(cursor.fetchone()._asdict())
    return variables


def program(page, heading):
    """Runs a section's Python block, and returns its global names."""
    names = {}
    exec(blocks(page, heading, "python")[0], names)
    return names
