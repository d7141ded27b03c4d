"""Static checks, and the tests of the project's own scripts."""

import os
import re

import pytest
from harness.definitions import read_conditions, read_limits
from harness.shell import ROOT, Shell, lock, names

UNCHECKED = (ROOT / "tests/harness/lint/unchecked_scripts.txt").read_text().splitlines()
SOURCE_CHECKS = "unsafe boundary entries length imports cycles paths".split()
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


def shell_scripts():
    first_line = re.compile(rb"#![^\n]*[/ ](ba|da)?sh\s|# shellcheck shell=")
    return [path for path in files("") if first_line.match((ROOT / path).read_bytes())]


@pytest.mark.lint
class TestSource:
    def test_clippy(self, sh, installation):
        code = """need_component clippy; pgrx_home "$MAJOR" "$PG_CONFIG"
                  "$PGRX_CARGO" clippy --quiet --locked --all-targets --no-default-features --features "pg$MAJOR" \
                      -- -D warnings"""
        with lock("pgrx"):
            sh.run(code)

    @pytest.mark.every_version
    def test_headers(self, sh, installation):
        """Our hand-written C declarations, which pgrx does not generate, match this server's headers."""
        number = re.search(r"pub const USER_TIMEOUT: c_int = (\d+);", (ROOT / "src/pg/unguarded.rs").read_text())[1]
        code = """cc -fsyntax-only -Wall -Werror -DDECLARED_USER_TIMEOUT="$1" -I "$("$PG_CONFIG" --includedir-server)" \
                      -isystem "$("$PG_CONFIG" --includedir)" -isystem scripts/include tests/harness/lint/headers.c"""
        sh.run(code, number)

    @pytest.mark.parametrize("name", ["clippy_stress", "clippy_bench", "clippy_client"])
    def test_programs(self, sh, name):
        # The programs share a target directory, because most of their dependencies are the same.
        code = """need_component clippy; cargo clippy --quiet --locked --all-targets \
                      --manifest-path "tests/$1/Cargo.toml" --target-dir "$TARGET/stress" -- -D warnings"""
        sh.run(code, name.removeprefix("clippy_").replace("client", "clients/rust"))

    def test_fmt(self, sh):
        for crate in ".", "tests/stress", "tests/bench", "tests/clients/rust":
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
        # Inside another repository, git would skip the files without an error.
        code = 'for patch; do GIT_DIR=/dev/null git apply --check --recount "$patch" || die "update $patch"; done'
        sh.run(code, *files(r"^tests/mutants/.*\.patch$"))

    def test_sql_size(self):
        for path in files(r"^sql/(?!idempotency--|hosted/idempotency\.sql).*\.sql$"):
            lines = (ROOT / path).read_text().splitlines()
            assert len(lines) <= 400 and max(map(len, lines)) <= 120, f"{path} exceeds 400 lines or 120 columns"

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
        # The configuration imports from node_modules.
        code = """cp tests/harness/lint/eslint.config.js "$WEB/node"
                  in_web eslint --max-warnings 0 --config "$WEB/node/eslint.config.js" "$@" """
        sh.run(code, *files(r"^(?!clients).*\.[cm]?[jt]s$"))

    def test_tsc(self, sh):
        # Building the package and the examples has already checked their TypeScript files in strict mode.
        code = """in_web tsc --noEmit --strict --allowJs --checkJs --module nodenext --skipLibCheck --types node \
                      --typeRoots "$WEB/node/node_modules/@types" "$@" """
        sh.run(code, *files(r"^(?!clients|tests).*\.[cm]?js$|^clients/typescript/build\.js$"))


@pytest.mark.harness
@pytest.mark.parametrize("name", names("harness/checks", "*.sh", "helpers"))
def test_script(sh, name):
    sh.run('bash "tests/harness/checks/$1.sh"', name, PG_CONFIG="")
