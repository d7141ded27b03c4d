"""Static checks of the source and the scripts."""

import os
import re

import pytest
from harness.definitions import read_conditions, read_limits
from harness.shell import ROOT, Shell, lock, names

UNCHECKED = (ROOT / "tests/harness/lint/unchecked_scripts.txt").read_text().splitlines()
SOURCE_CHECKS = "unsafe boundary entries length imports cycles paths".split()
PROGRAMS = {"clippy_stress": "tests/stress", "clippy_bench": "tests/bench", "clippy_client": "tests/clients/rust"}
MAX_LINES, MAX_COLUMNS = 400, 120
EXTENSION_SQL = r"^sql/(?!idempotency--|hosted/).*\.sql$"


def files(pattern):
    """The project's files whose path matches. The tree need not be a Git clone."""
    paths = []
    for folder, children, entries in os.walk(ROOT):
        children[:] = [name for name in children if not re.fullmatch(r"target|node_modules|dist|\.(?!ci$).*", name)]
        paths += [os.path.relpath(f"{folder}/{name}", ROOT) for name in entries]
    found = sorted(path for path in paths if re.search(pattern, path) and path not in UNCHECKED)
    assert found
    return found


def lint(sh, *command):
    """Calls a function of linters.sh."""
    sh.run('. tests/harness/lint/linters.sh; "$@"', *command)


def shell_scripts():
    first_line = re.compile(rb"#![^\n]*[/ ](ba|da)?sh\s|# shellcheck shell=")
    return [path for path in files("") if first_line.match((ROOT / path).read_bytes())]


@pytest.mark.lint
class TestSource:
    def test_clippy(self, sh, installation):
        with lock("pgrx"):
            lint(sh, "clippy_extension")

    @pytest.mark.every_version
    def test_headers(self, sh, installation):
        """Our hand-written C declarations, which pgrx does not generate, match this server's headers."""
        number = re.search(r"pub const USER_TIMEOUT: c_int = (\d+);", (ROOT / "src/pg/unguarded.rs").read_text())[1]
        lint(sh, "compile_headers", f"-DDECLARED_USER_TIMEOUT={number}")

    @pytest.mark.parametrize("name", PROGRAMS)
    def test_programs(self, sh, name):
        lint(sh, "clippy_program", PROGRAMS[name])

    def test_fmt(self, sh):
        for crate in ".", *PROGRAMS.values():
            sh.run('need_component rustfmt; cargo fmt --check --manifest-path "$1/Cargo.toml"', crate)

    def test_shellcheck(self, sh):
        # One invocation, so that shellcheck sees the variables that one file sets and another uses.
        sh.run('need shellcheck; shellcheck --severity=style "$@"', *shell_scripts())

    def test_pipes(self):
        """A quiet grep exits at its first match. With pipefail, its writer's SIGPIPE then makes the match a failure."""
        pipe = re.compile(r"[^|]\| *grep( +-[a-zA-Z]+)* +-[a-zA-Z]*q")
        assert not [path for path in shell_scripts() if pipe.search((ROOT / path).read_text())]

    def test_workflows(self, sh):
        sh.run("have actionlint || use_conda actionlint; actionlint .github/workflows/*.yml")

    def test_install_script(self, sh, installation):
        sh.run("bash tests/harness/lint/install_script.sh")

    def test_regress_folders(self):
        """pg_regress ignores an expected file without a test."""
        for kind, tests in ("regress", "sql/**/*.sql"), ("isolation", "specs/**/*.spec"):
            expected = {re.sub(r"_\d$", "", name) for name in names(f"{kind}/expected", "**/*.out")}
            assert expected == {name.partition("/")[2] for name in names(kind, tests)}

    def test_entry_points(self):
        """A search for a SQL function's name finds the Rust function that implements it."""
        rust, sql = ("".join((ROOT / path).read_text() for path in files(it)) for it in (r"^src/", EXTENSION_SQL))
        entries = dict(re.findall(r"(?m)^    (idempotency_\w+)\([\w, ]*\) = (\w+);$", rust))
        declared = re.findall(r"(?s)CREATE \w+ @extschema@\.(\w+)[^;]*'MODULE_PATHNAME',\s*'(\w+)'", sql)
        assert entries and set(entries) == {symbol for name, symbol in declared if entries[symbol].startswith(name)}

    def test_unused_entries(self):
        """rustc cannot report an unused error or limit, because some are used only in SQL."""
        paths = files(r"^src/(?!limits|error/list)|^sql/(?!idempotency--|hosted/idempotency|src/limits).*\.sql$")
        code = "".join((ROOT / path).read_text() for path in paths)
        errors = [name for condition in read_conditions() for name in condition.get("errors", {})]
        uses = {name: f"'{name}'|::({name}|{name.title().replace('_', '')})\\b" for name in errors}
        for name in read_limits():
            uses[name] = f"['@]{name}['@]|\\b{name.upper()}\\b"
        assert errors and not [name for name, use in uses.items() if not re.search(use, code)]

    def test_generated(self, sh):
        sh.run("python3 -B scripts/generate --check")

    def test_mutants_apply(self, sh: Shell) -> None:
        lint(sh, "check_patches", *files(r"^tests/mutants/.*\.patch$"))

    def test_sql_size(self):
        for path in files(r"^sql/(?!idempotency--|hosted/idempotency\.sql).*\.sql$"):
            lines = (ROOT / path).read_text().splitlines()
            assert len(lines) <= MAX_LINES, f"{path} exceeds {MAX_LINES} lines"
            assert max(map(len, lines)) <= MAX_COLUMNS, f"{path} exceeds {MAX_COLUMNS} columns"

    @pytest.mark.parametrize("name", [f"sources_{it}" for it in SOURCE_CHECKS])
    def test_layout(self, sh, name):
        sh.run('python3 -B tests/harness/lint/sources.py "$ROOT" "$1"', name.removeprefix("sources_"))


@pytest.mark.lint_scripts
@pytest.mark.usefixtures("web")
class TestScripts:
    """The packages in clients/ have their own configuration and tiers. Tests are not type-checked."""

    def test_ruff(self, sh):
        code = 'in_web ruff check --no-cache --config tests/harness/lint/ruff.toml "$@"'
        sh.run(code, *files(r"^(?!clients).*\.py$"))

    def test_mypy(self, sh):
        # The examples also import packages that are pinned in tests/recipes.
        sh.once("recipes", "recipes_packages")
        code = 'WEB_PYTHONPATH=$WEB/recipes in_web mypy --strict --cache-dir "$WEB/mypy-scripts" "$@"'
        sh.run(code, *files(r"^(?!clients|tests).*\.py$"))

    def test_eslint(self, sh):
        lint(sh, "eslint_scripts", *files(r"^(?!clients).*\.[cm]?[jt]s$"))

    def test_tsc(self, sh):
        # Building the package and the examples has already checked their TypeScript files in strict mode.
        lint(sh, "tsc_scripts", *files(r"^(?!clients|tests).*\.[cm]?js$|^clients/typescript/build\.js$"))

    def test_tsc_credits(self, sh):
        """No build compiles this example, because tsx runs its source."""
        sh.run('in_web tsc --project "$WEB_TREE/examples/prepaid-credits/express"')
