"""The Python and TypeScript packages and the Rust crate, each tested with its own tools."""

import os

import pytest

OLDEST = "python_oldest_packages; run_module python_oldest pytest"  # On the Python of the PATH.
PYTHON = {
    "sql_edition/newest": "in_python python pytest",
    "extension/oldest": f"{OLDEST} --ignore tests/test_fingerprint.py",
    "extension/drivers": "in_python python pytest tests/test_core.py",
    # Debian's uWSGI embeds its own Python, so the latest one skips that case.
    "extension/compatibility": f"{OLDEST} tests/test_{{core,shutdown,{{django,flask,fastapi}}_comparison}}.py"
    " -k 'uwsgi or not shutdown'",
}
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
        command = 'PYTHONPATH=src:$WEB/python on_latest_python python3 -B "$WEB/python/bin/lint-imports" --no-cache'
        sh.run(f"cd clients/python; {command}", expect=r"Contracts: [1-9]\d* kept")

    @pytest.mark.exhaustive
    @pytest.mark.one_version
    def test_latest_releases(self, sh, database):
        """The package has no upper bounds, and uses private names of these libraries."""
        code = """cd clients/python; rm -rf "$WEB/latest"
                  in_python latest pip install --quiet --disable-pip-version-check --no-compile --only-binary=:all: \\
                      --target "$WEB/latest" -r tests/requirements-latest.txt
                  in_python latest pip freeze --path "$WEB/latest"
                  in_python latest pytest"""
        sh.run(code, EDITION="sql_edition", expect=r"\d passed")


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
