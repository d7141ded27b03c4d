"""Copies of errors and limits in files that are not generated are compared with the source."""

import re

import pytest
from harness.definitions import read_conditions, read_limits
from harness.shell import ROOT

pytestmark = pytest.mark.lint
PYTHON, TYPESCRIPT, RUST = "clients/python/src/pg_idempotency", "clients/typescript/src", "clients/rust/src"
# For each file, a pattern that finds the reasons, without their prefix.
REASONS = {
    "clients/cases.json": r'"reason": "idempotency_(\w+)", "status"',
    f"{PYTHON}/errors.py": r'reason.* = "idempotency_(\w+)"',
    f"{TYPESCRIPT}/database/errors.ts": r"reason = 'idempotency_(\w+)'",
    f"{RUST}/database/errors.rs": r'\w+ = "(\w+)", \d+;',
}
# The limit, the file, and a pattern that finds the copy.
LIMITS = [
    ("max_claimed", f"{PYTHON}/_attempt/recovery.py", r"_PAGE_SIZE = (.+)"),
    ("max_claimed", f"{TYPESCRIPT}/attempt/recovery.ts", r"PAGE_SIZE = (.+);"),
    ("max_claimed", f"{RUST}/core/recovery.rs", r"PAGE_ROWS: u16 = (.+);"),
    ("max_lease_days", f"{PYTHON}/_support/option_forms.py", r"MAX_LEASE = timedelta\(days=(\d+)\)"),
    ("max_lease_days", f"{TYPESCRIPT}/core/attempt.ts", r"MAX_LEASE_MS = (\d+) \* 86_400_000;"),
    ("max_lease_days", f"{RUST}/database/checks.rs", r"LONGEST_LEASE.*\((\d+) \* 24 \* 3600\)"),
    ("max_name_bytes", f"{PYTHON}/_http/option_checks.py", r"len\(value\) <= (\d+)"),
    ("max_name_bytes", f"{PYTHON}/_http/route.py", r"len\(name\.encode\(\)\) > (\d+)"),
    ("max_name_bytes", f"{TYPESCRIPT}/http/scope.ts", r"MAX_SCOPE_BYTES = (.+);"),
    ("max_name_bytes", f"{RUST}/database/checks.rs", r"operation\.len\(\) <= (\d+)"),
    ("max_name_bytes", f"{RUST}/http/scope.rs", r"name\.len\(\) > (\d+)"),
]
# The texts that the extension's SQL repeats for idempotency_raise(): the file, the text, and the number of copies.
SQL_TEXTS = [
    ("sql/src/contract/contracts.sql", "malformed_operation.message", 1),
    ("sql/src/contract/contracts.sql", "malformed_operation.hint", 1),
    ("sql/src/contract/contracts.sql", "negative_wait.message", 1),
    ("sql/src/contract/contract_changes.sql", "undefined_operation.message", 1),
    ("sql/src/contract/contract_settings.sql", "too_deep.hint", 1),
    ("sql/src/contract/contract_settings.sql", "not_finite.hint", 1),
    ("sql/src/access/grant_and_revoke.sql", "invalid_role.message", 1),
    ("sql/src/access/grant_and_revoke.sql", "invalid_role.hint", 1),
    ("sql/src/access/grant_and_revoke.sql", "invalid_access.message", 2),
    ("sql/src/access/grant_and_revoke.sql", "invalid_access.hint", 1),
    ("sql/src/access/grant_and_revoke.sql", "too_long.hint", 1),
]


def test_package_copies():
    reasons = {row["reason"] for row in read_conditions() if "reason" in row}
    limits = read_limits()
    changes = []
    for path, pattern in REASONS.items():
        # A package also has reasons that the database never raises.
        copies = {f"idempotency_{name}" for name in re.findall(pattern, (ROOT / path).read_text())}
        changes += [f"{path}: add the reason {reason}" for reason in sorted(reasons - copies)]
    for name, path, pattern in LIMITS:
        copies = {int(copy) for copy in re.findall(pattern, (ROOT / path).read_text())}
        if copies != {limits[name]["value"]}:
            changes.append(f"{path}: {pattern} must be {limits[name]['value']}, as {name} in sql/limits.toml")
    assert reasons and not changes, "\n".join(changes)


def test_sql_copies():
    texts = {
        f"{name}.{field}": re.sub(r"\{\w+\}", "%s", text)
        for row in read_conditions()
        for name, entry in row.get("errors", {}).items()
        for field, text in entry.items()
    }
    changes = []
    for path, name, copies in SQL_TEXTS:
        # Joins the parts of a literal that continues on the next line.
        source = re.sub(r"'\n +'", "", (ROOT / path).read_text())
        if source.count(f"'{texts[name]}'") != copies:
            changes.append(f"{path}: each copy of {name} ({copies} expected) must be '{texts[name]}', as in sql/errors")
    assert not changes, "\n".join(changes)
