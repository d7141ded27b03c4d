# shellcheck shell=bash
# ---- python: the tests and checks in clients/python ---------------------------------------------
#
# The first version runs both editions with the newest and the oldest supported frameworks. The others run only the core
# functions. PYTEST_ADDOPTS='-k NAME' selects tests.

tier_python_files() {
    if [ "$MAJOR" = "${VERSIONS[0]}" ]; then
        printf '%s\n' {extension,sql_edition}/{newest,oldest} checks
    else
        printf '%s\n' {extension,sql_edition}/core
    fi
}
tier_python() { if run_test dependencies locked conformance python_dependencies; then serve_tier each_file python_one; fi; }

python_dependencies() {
    mkdir -p "$WEB"
    when_changed web_python_dependencies tests/conformance/requirements.txt &&
        when_changed python_oldest_dependencies clients/python/tests/requirements-oldest.txt
}
python_oldest_dependencies() { web_pip "$WEB/python_oldest" -r "$ROOT/clients/python/tests/requirements-oldest.txt"; }

python_one() {
    case $1 in
    checks) python_run python ruff check --no-cache && python_run python ruff format --check --no-cache &&
        python_run python mypy --cache-dir "$WEB/mypy" ;;
    */newest) EDITION=${1%/*} python_run python pytest ;;
    */oldest) EDITION=${1%/*} python_run python_oldest pytest --ignore tests/test_fingerprint.py ;;
    */core) EDITION=${1%/*} python_run python pytest tests/test_core.py -k 'psycopg and not async' ;;
    esac
}
# python_run FOLDER MODULE ARGUMENT...: -S hides the packages that are installed on the machine.
python_run() (
    cd "$ROOT/clients/python" &&
        PYTHONPATH=$WEB/$1 PYTHONPYCACHEPREFIX=$WEB/pycache PYTHONDONTWRITEBYTECODE='' \
            timeout -k 10 "${TEST_TIMEOUT:-900}" python3 -S -m "${@:2}" 3>&-
)
