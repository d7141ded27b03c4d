"""The versions that .ci/run tests."""

import pytest
from harness.shell import ROOT


@pytest.mark.harness
@pytest.mark.parametrize(
    ("change", "expected"),
    [
        ("echo >>README.md", "18 15"),
        ("echo >>src/lib.rs", "all"),
        ("echo >>src/lib.rs; commit", "all"),
        ("touch src/new.rs", "all"),
        ("export LONG=1", "all"),
        ("rm -rf .git", "all"),
    ],
)
def test_ci_versions(sh, tmp_path, change, expected):
    code = """cd "$1"; mkdir .ci src; touch README.md src/lib.rs; git init -q; unset LONG
              commit() { git add . && git -c user.name=test -c user.email=test@localhost commit -qm test; }
              commit; sed "s/^PASSED=.*/PASSED=$(git rev-parse HEAD)/" "$2" >.ci/versions.sh
              eval "$3"; bash .ci/versions.sh"""
    assert sh.run(code, tmp_path, ROOT / ".ci/versions.sh", change) == expected
