# shellcheck shell=bash
# Helpers for the 'run' script of each client. PGHOST (a Unix socket directory), PGPORT, PGUSER and PGDATABASE identify
# a dedicated database with the extension in schema public. A script exits with 0 on success. If it cannot run, it
# prints 'SKIPPED: ' and the reason, and exits with 77.
#
# Dependencies from PyPI and npm are installed in CLIENTS_CACHE, a directory that is kept between runs. Debian packages
# are installed system-wide, and only by root with CLIENTS_INSTALL=1.

HERE=$(cd "$(dirname "$0")" && pwd -P)
CLIENTS=$(dirname "$HERE")
# common.sh unsets PGHOST and the other connection variables unless HARNESS_CLUSTER is set.
export HARNESS_CLUSTER=${HARNESS_CLUSTER:-$PGHOST} PSQL=${PSQL:-psql}
# shellcheck source=tests/harness/scenario.sh
. "$CLIENTS/../harness/scenario.sh"
. "$ROOT/scripts/lib/setup.sh"
. "$ROOT/scripts/lib/distribution.sh"
CLIENTS_CACHE=${CLIENTS_CACHE:-$TARGET/clients/$(basename "$HERE")}
mkdir -p "$CLIENTS_CACHE"

# POOL is a command prefix. With POOLED=1, it connects the client program through PgBouncer.
POOL=()
if [ "${POOLED:-}" = 1 ]; then
    POOL=("$CLIENTS/pgbouncer/pooled")
    "${POOL[@]}" true || exit # If PgBouncer is unavailable, this prints the reason.
fi

# need ITEM=PACKAGE...: requires each ITEM, a program or an absolute path. If one is missing, installs the Debian
# PACKAGE that provides it, or skips the test.
need() {
    local pair missing=()
    for pair in "$@"; do has "${pair%%=*}" || missing+=("${pair#*=}"); done
    [ ${#missing[@]} -gt 0 ] || return 0
    if [ "${CLIENTS_INSTALL:-}" = 1 ] && is_root && have apt-get; then
        (install_packages "${missing[@]}") || skip "Debian's packages could not be installed: ${missing[*]}"
        for pair in "$@"; do has "${pair%%=*}" || die "${pair#*=} was installed, and ${pair%%=*} is not there"; done
    else
        skip "not installed here: Debian's ${missing[*]}"
    fi
}
has() { if [[ $1 = /* ]]; then [ -e "$1" ]; else have "$1"; fi; }

# install COMMAND...: runs COMMAND in the cache directory. A failure skips the test, since the client is not at fault.
install() {
    (cd "$CLIENTS_CACHE" && "$@") >"$CLIENTS_CACHE/install.log" 2>&1 </dev/null && return
    tail -n 20 "$CLIENTS_CACHE/install.log"
    skip "$(basename "$HERE"): could not install what it needs"
}
# install_as FILE COMMAND...: like install, unless it has already succeeded for this FILE content and Python version.
install_as() {
    local file=$1 stamp
    shift
    stamp=$( (cat "$file" && python3 --version) | cksum)
    [ "$(cat "$CLIENTS_CACHE/.installed" 2>/dev/null)" = "$stamp" ] && return
    install "$@"
    printf '%s\n' "$stamp" >"$CLIENTS_CACHE/.installed"
}

# Installs the pinned packages of requirements.txt, or of the file in REQUIREMENTS, into the cache directory.
python_packages() {
    local file=${REQUIREMENTS:-$HERE/requirements.txt}
    have_pip || need pip3=python3-pip
    install_as "$file" python3 -m pip install --quiet --disable-pip-version-check --no-deps --only-binary=:all: \
        --no-compile --upgrade --target packages -r "$file"
    export PYTHONPATH=$CLIENTS_CACHE/packages PYTHONPYCACHEPREFIX=$TARGET/pycache PYTHONDONTWRITEBYTECODE=''
}
# Installs the packages of package-lock.json, and copies the programs next to node_modules so that Node.js finds them.
node_packages() {
    need node=nodejs npm=npm
    cp "$HERE"/*.js "$HERE"/package*.json "$CLIENTS_CACHE"
    install_as "$HERE/package-lock.json" npm ci --ignore-scripts --no-audit --no-fund
}

# Prints a regular expression for the SQLSTATEs and classes that "Retry a call" tells users to treat as a lost connection.
lost_sqlstates() {
    sed -n '/^Treat an error as a lost connection/,/^This example/p' "$ROOT/docs/drivers.md" |
        grep -owE '([0-9]{2}|HY)([0-9A-Z]{3})?' | sed 's/^/^/' | paste -sd '|'
}

# play COMMAND...: runs a client through the shared scenario SCENARIO (default: calls), whose objects SCENARIO.sql
# creates. Compares the client's output and the rows of the view 'afterwards' with SCENARIO.out, or with the file in
# EXPECTED. lost_reply.py cuts the client's connection after a commit. If its driver reports that with a SQLSTATE, the
# client must recognize it by LOST_SQLSTATES, so that the test fails where the manual's rule would.
play() {
    local scenario=$CLIENTS/${SCENARIO:-calls} status=0
    LOST_SQLSTATES=$(lost_sqlstates) || die 'docs/drivers.md has no rule for a lost connection'
    export LOST_SQLSTATES
    sql -f "$scenario.sql" >/dev/null
    PGUSER=shop timeout -k 5 240 python3 "$CLIENTS/lost_reply.py" "${POOL[@]}" "$@" >"$WORK/out" 2>"$WORK/err" || status=$?
    sql -c 'TABLE afterwards' >>"$WORK/out"
    cat "$WORK/out"
    if [ "$status" != 0 ]; then
        cat "$WORK/err"
        die "the program ended with $status"
    fi
    diff "${EXPECTED:-$scenario.out}" "$WORK/out" || die "that is not what was expected"
}

# installer_script SCHEMA: prints the statement that the packages' installers run for SCHEMA.
installer_script() {
    PYTHONPATH=$ROOT/clients/python/src PYTHONPYCACHEPREFIX=$TARGET/pycache \
        python3 - "$1" "$ROOT/sql/hosted/idempotency.sql" <<'PYTHON'
import sys
from pathlib import Path
from pg_idempotency._database import statements

statements._sql_edition = Path(sys.argv[2]).read_text  # The build copies this file into the package.
print(statements.install_script(sys.argv[1]))
PYTHON
}
