"""The Python and TypeScript packages and the Rust crate, each tested with its own tools."""

import os

import pytest

# All other tests use the Python on the PATH.
USE_NEWEST_PYTHON = "use_conda python=3.15; setup_python; python3 --version"

PYTHON = {
    "sql_edition/newest": "in_python python pytest",
    "extension/oldest": "python_oldest_packages; in_python python_oldest pytest --ignore tests/test_fingerprint.py",
    "extension/drivers": "in_python python pytest tests/test_core.py",
}
# Some releases, such as Django 6, install only on a newer Python.
LATEST_RELEASES = {"latest_releases": "python3 --version", "newest_runtime/latest_releases": USE_NEWEST_PYTHON}
TYPESCRIPT = {
    "sql_edition/all": "npm test --ignore-scripts",
    "sql_edition/drizzle_1": "node --import ./test/support/other-versions.js --test --test-reporter=spec"
    " test/{drivers,drizzle-pool,libraries/classify,libraries/query-timeout,rules/callbacks}.test.js",
    "sql_edition/drizzle_1_all": "npm run test:drizzle",
    "extension/oldest": "npm run test:oldest",
    "extension/database": "node --test --test-reporter=spec test/{cases,drivers,handlers,routes}.test.js"
    " test/attempt/{claims,function,unsettled,recover}.test.js",
    "extension/pgbouncer": 'CLIENTS_INSTALL=1 "$ROOT/tests/clients/pgbouncer/pooled"'
    " node test/round-trips/pgbouncer.js",
}
RUST = {
    "fmt": "need_component rustfmt; in_crate cargo fmt --all --check -- --config-path rustfmt.toml",
    "clippy": "need_component clippy; crate_cargo clippy --all-targets -- -D warnings",
    "rustdoc": "RUSTDOCFLAGS='-D warnings' crate_cargo doc --no-deps --lib",
}
RUST_TESTS = {
    "database/extension": "EDITION=extension crate_cargo test --test database",
    "calls/extension": "EDITION=extension crate_cargo test --test database --"
    " once:: attempt:: cases:: endings:: recovery::",
    "database/sql_edition": "EDITION=sql_edition crate_cargo test --test database",
    "doctests": "crate_cargo test --doc",
    "fingerprint": "crate_cargo test --test fingerprint",
}


def configurations(suite):
    """Only LONG=1 repeats all of a package's tests: with other libraries or the extension."""
    repeats = "extension/oldest", "sql_edition/drizzle_1_all", "database/extension"
    return [pytest.param(name, marks=[pytest.mark.exhaustive] * (name in repeats)) for name in suite]


@pytest.mark.python
class TestPython:
    @pytest.fixture(autouse=True)
    def dependencies(self, sh):
        # One shutdown test needs uWSGI, and is skipped without it.
        uwsgi = "if is_root && have apt-get && ! have uwsgi; then install_packages uwsgi-core uwsgi-plugin-python3; fi"
        sh.once("python", f"{uwsgi}; python_packages")

    @pytest.mark.parametrize("name", configurations(PYTHON))
    def test_suite(self, sh, database, name):
        sh.run(f"cd clients/python; {PYTHON[name]}", EDITION=name.partition("/")[0], expect=r"\d passed")

    @pytest.mark.package_lint
    def test_checks(self, sh):
        for command in "ruff check --no-cache", "ruff format --check --no-cache", 'mypy --cache-dir "$WEB/mypy"':
            sh.run(f"cd clients/python; in_python python {command}")

    @pytest.mark.package_lint
    def test_layers(self, sh):
        command = 'PYTHONPATH=src:$WEB/python python3 -B "$WEB/python/bin/lint-imports" --no-cache'
        sh.run(f"cd clients/python; {command}", expect=r"Contracts: [1-9]\d* kept")

    @pytest.mark.one_version
    @pytest.mark.parametrize("name", ["newest_runtime/adapters"])
    def test_adapters(self, sh, database, name):
        code = f"""{USE_NEWEST_PYTHON}; python_compiled_packages; cd clients/python
                   in_python python_compiled:python pytest tests/test_{{deferred_annotations,template_strings}}.py"""
        sh.run(code, EDITION="extension", expect=r"\d passed")

    @pytest.mark.exhaustive
    @pytest.mark.one_version
    @pytest.mark.parametrize("name", LATEST_RELEASES)
    def test_latest_releases(self, sh, database, name):
        """The package has no upper bounds, and uses private names of these libraries."""
        code = f"""{LATEST_RELEASES[name]}; cd clients/python; rm -rf "$WEB/$1"
                   python3 -m pip install --quiet --disable-pip-version-check --no-compile --only-binary=:all: \\
                       --target "$WEB/$1" -r tests/requirements-latest.txt
                   python3 -m pip freeze --path "$WEB/$1"
                   in_python "$1" pytest"""
        sh.run(code, name, EDITION="sql_edition", expect=r"\d passed")


@pytest.mark.typescript
class TestTypeScript:
    @pytest.fixture(autouse=True)
    def build(self, sh):
        sh.once("typescript", "need_node; typescript_build")

    @pytest.mark.parametrize("name", configurations(TYPESCRIPT))
    def test_suite(self, sh, database, name):
        selected = os.environ.get("TYPESCRIPT_TESTS")
        command = f"node --test --test-reporter=spec {selected}" if selected else TYPESCRIPT[name]
        sh.run(f'cd "$TYPESCRIPT"; {command}', EDITION=name.partition("/")[0], expect="pass [1-9]")

    @pytest.mark.package_lint
    def test_lint(self, sh):
        sh.run('cd "$TYPESCRIPT"; npm run lint')

    def test_package(self, sh):
        # Packs a copy without scripts, because packing would rebuild dist while other tests use it.
        code = """cd "$TYPESCRIPT"; mkdir "$OUT/packed"; cp -r dist "$OUT/packed"
                  node -p 'JSON.stringify({ ...require("./package.json"), scripts: {} })' >"$OUT/packed/package.json"
                  npx --no -- publint --strict "$OUT/packed"; npx --no -- attw --pack "$OUT/packed" """
        sh.run(code)


@pytest.mark.rust
class TestRust:
    @pytest.mark.one_version
    @pytest.mark.parametrize("name", configurations(RUST_TESTS))
    def test_suite(self, sh, database, name):
        sh.run(RUST_TESTS[name], expect=r"^test result: ok\. [1-9]")

    @pytest.mark.parametrize("name", RUST)
    @pytest.mark.package_lint
    def test_check(self, sh, name):
        sh.run(RUST[name])

    @pytest.mark.one_version
    def test_install(self, sh, database):
        sh.run('in_crate "$ROOT/clients/rust/tests/install.sh"')
