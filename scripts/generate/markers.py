"""Check the comments in sql/ that say how the SQL edition uses each of the extension's objects."""

import re
from pathlib import Path

from hosted import own_statements, replaced_subjects, select
from statements import SourceError, install_files

SHARED = "-- Both editions."
REPLACED = "-- The SQL edition has its own version."
MARKER = f"{re.escape(SHARED)}|{re.escape(REPLACED)}"
# Indexes and triggers have no marker. They follow their table, except as hosted.shared_statements() says.
DEFINITION = re.compile(
    rf"(?m)^(?:({MARKER})\n)?CREATE (?:FUNCTION|PROCEDURE|TABLE|TYPE|VIEW) @extschema@\.(\w+)([^;]*)"
)


def check(root: Path) -> None:
    """Reject a wrong, missing or misplaced marker. A function in C has none, because it cannot be shared."""
    markers = {statement.subject: SHARED for statement in select(root)}
    markers |= dict.fromkeys(replaced_subjects(own_statements(root)), REPLACED)
    for path in install_files(root):
        source = (root / path).read_text(encoding="utf-8")
        for marker, name, head in DEFINITION.findall(source):
            expected = "" if "MODULE_PATHNAME" in head else markers.get(name, "")
            if marker != expected:
                remedy = f'write "{expected}"' if expected else f'remove "{marker}"'
                raise SourceError(f"{path}: {remedy} on the line above the definition of {name}")
        if misplaced := re.search(MARKER, DEFINITION.sub("", source)):
            raise SourceError(f'{path}: "{misplaced[0]}" must be on the line above a definition')
