"""A package that is installed outside the checkout has its README and the manual. install.sh covers Git URLs."""

import re
import shutil

import pytest
from harness.shell import ROOT

pytestmark = [pytest.mark.conformance, pytest.mark.usefixtures("web")]

INSTALL = {
    "python": 'pip_folder site --no-index "$WEB"/dist/*.whl',
    "typescript": 'say {} >package.json; npm install --prefer-offline --no-audit --no-fund "$WEB"/dist/*.tgz',
}
PACKAGE = {"python": "site/pg_idempotency", "typescript": "node_modules/pg-idempotency"}
MANUAL = {"python": "site/pg_idempotency", "typescript": "node_modules/pg-idempotency/dist"}
# A call with a mistake in its set-up.
MISTAKE = {
    "python": """python3 -c 'from pg_idempotency import once; once(None, "s", "o", "k", {}, id, wait_timeout="")'""",
    "typescript": """node -e 'require("pg-idempotency/fetch").idempotency({})(() => {})'""",
}
# Each build's own function, with the repository as $1 and the destination as $2.
COPY = {
    "python": """cd clients/python; in_web python3 -c 'import hatch_build, pathlib, sys
hatch_build.copy_manual(*map(pathlib.Path, sys.argv[1:]))' "$@" """,
    "typescript": """node -e 'import("./clients/typescript/copy-manual.js")
        .then(({ copyManual }) => copyManual(...process.argv.slice(1)))' "$@" """,
}


def contents(folder):
    return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}


def copied(sh, language, folder, files):
    """Returns what the build copies from a repository that has these files."""
    for name, text in files.items():
        (folder / "repository" / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / "repository" / name).write_text(text)
    sh.run(COPY[language], folder / "repository", folder / "package")
    return contents(folder / "package")


@pytest.mark.parametrize("language", INSTALL)
def test_installed_manual(sh, tmp_path, language):
    sh.run(f'cd "$1"; {INSTALL[language]}', tmp_path)
    folders = tmp_path / PACKAGE[language], tmp_path / MANUAL[language]
    sh.run('python3 -B tests/docs/installed.py "$@"', language, *folders)


@pytest.mark.parametrize("language", INSTALL)
def test_error_says_where_its_page_is(sh, tmp_path, language):
    sh.run(f'cd "$1"; {INSTALL[language]}', tmp_path)
    start = tmp_path / "site" if language == "python" else tmp_path
    _, error = sh.attempt(f'cd "$1"; {MISTAKE[language]}', start)
    [(page, folder)] = re.findall(r"See (\S+)#[\w-]+ in the manual \((\S+)\)\.", error)
    assert (start / folder / page).is_file()


def test_builds_copy_the_same_manual(sh, tmp_path):
    for language, command in COPY.items():
        sh.run(command, ROOT, tmp_path / language)
    python = contents(tmp_path / "python")
    assert "docs/troubleshooting.md" in python
    assert python == contents(tmp_path / "typescript")


@pytest.mark.parametrize("language", COPY)
def test_link_out_of_the_package_becomes_a_path(sh, tmp_path, language):
    kept = "[a](b.md#c) [d](../examples) [e](https://example.com) `[f](../src)`\n```\n[g](../src)\n```\n"
    manual = copied(sh, language, tmp_path, {"docs/a.md": kept + "[The\n`tests`](../tests/README.md#tiers)."})
    assert manual == {"docs/a.md": kept + "The\n`tests` (`tests/README.md` in the repository)."}


@pytest.mark.parametrize("language", COPY)
def test_files_left_by_running_an_example_are_not_copied(sh, tmp_path, language):
    left = "node_modules/a/a.ts dist/a.d.ts target/a.json env/lib/site-packages/a.py .venv/a.py jobs.env a.tgz".split()
    files = {f"examples/a/{name}": "" for name in ["app.py", "package-lock.json", *left]}
    assert copied(sh, language, tmp_path, files) == {"examples/a/app.py": ""}


@pytest.mark.parametrize("language", COPY)
def test_untracked_files_of_a_checkout_are_not_copied(sh, tmp_path, language):
    sh.run('mkdir -p "$1/docs"; cd "$1"; touch docs/a.md; git init -q; git add .', tmp_path / "repository")
    assert copied(sh, language, tmp_path, {"examples/a/secrets.yml": ""}) == {"docs/a.md": ""}


@pytest.mark.parametrize("language", COPY)
def test_symbolic_links_are_not_followed(sh, tmp_path, language):
    sh.run('mkdir -p "$1/examples"; ln -s ../docs "$1/examples/link"', tmp_path / "repository")
    assert copied(sh, language, tmp_path, {"docs/a.md": ""}) == {"docs/a.md": ""}


def test_build_in_a_checkout_keeps_its_readme(sh, tmp_path):
    assert built_readme(sh, tmp_path / "clone") == "The extension"


def test_build_for_a_git_url_has_the_packages_readme(sh, tmp_path):
    readme = built_readme(sh, tmp_path / "_cacache/tmp/git-cloneA1b2C3")
    assert readme == (ROOT / "clients/typescript/README.md").read_text()


def built_readme(sh, root):
    """Builds the repository's root in that folder, with one empty module, and returns its README."""
    (root / "clients/typescript/src").mkdir(parents=True)
    (root / "sql/hosted").mkdir(parents=True)
    names = "build.js copy-manual.js package.json README.md src/install.sql".split()
    for name in "LICENSE", "sql/hosted/idempotency.sql", *(f"clients/typescript/{name}" for name in names):
        shutil.copyfile(ROOT / name, root / name)
    (root / "README.md").write_text("The extension")
    (root / "package.json").write_text('{"exports": {}}')
    (root / "clients/typescript/src/index.ts").touch()
    (root / "clients/typescript/tsconfig.json").write_text('{"compilerOptions": {"rootDir": "src", "noCheck": true}}')
    sh.run('cd "$1"; ln -s "$WEB/node/node_modules" .; node clients/typescript/build.js', root)
    return (root / "README.md").read_text()
