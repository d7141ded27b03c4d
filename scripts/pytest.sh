#!/usr/bin/env bash
# Runs pytest with these arguments, after installing the packages of tests/requirements.txt into target/tools.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done
[ "$(uname -s)" = Linux ] || die "the tests need Linux; on this system, use 'make demo' or 'cargo pgrx test'"

install_pytest() {
    cmp -s tests/requirements.txt "$TOOLS/pytest/requirements.txt" && return
    logged pytest pip_folder "$TOOLS/pytest" -r tests/requirements.txt
    cp tests/requirements.txt "$TOOLS/pytest"
}
# pytest hides the output of the build.
[ -e "$TARGET/pgrx" ] || say "$FIRST_BUILD" >&2
setup_python
locked pytest install_pytest
# Without -c, pytest would search for its configuration near the path that follows --pg-config.
PYTHONPATH=$TOOLS/pytest PYTHONPYCACHEPREFIX=$TARGET/pycache PYTHONDONTWRITEBYTECODE='' \
    exec python3 -m pytest -c pytest.ini "$@"
