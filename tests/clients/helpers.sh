# shellcheck shell=bash
# Words for the 'run' of each folder here, which sources this file. It is called with PGHOST (the folder of a
# Unix socket), PGPORT, PGUSER and PGDATABASE: a database of its own, with the extension in its schema public;
# and with CLIENTS_CACHE, a folder that outlives the run, for what is installed. It ends with 0, or says
# 'SKIPPED: ' with the reason and ends with 77.
#
# What a client names of PyPI, npm and crates.io is installed in that folder. Debian's packages are the machine's:
# they are installed with CLIENTS_INSTALL=1, by root.

HERE=$(cd "$(dirname "$0")" && pwd -P)
CLIENTS=$(dirname "$HERE")
# The harness forgets PGHOST and so on, unless it has given them.
export HARNESS_CLUSTER=${HARNESS_CLUSTER:-$PGHOST} PSQL=${PSQL:-psql}
for library in common setup distribution cluster; do
    # shellcheck source=/dev/null
    . "$CLIENTS/../../scripts/lib/$library.sh"
done
CLIENTS_CACHE=${CLIENTS_CACHE:-$TARGET/clients/$(basename "$HERE")}
mkdir -p "$CLIENTS_CACHE"
WORK=$(mktemp -d /tmp/idem.XXXXXX)
on_exit rm -rf "$WORK"

# With POOLED=1 the program speaks to the server through PgBouncer: these words come before its command.
POOL=()
if [ "${POOLED:-}" = 1 ]; then
    POOL=("$CLIENTS/pgbouncer/pooled")
    "${POOL[@]}" true || exit # says why it cannot
fi

skip() {
    say "SKIPPED: $1"
    exit 77
}

# need WHAT=PACKAGE...: a program, or a file by its whole path, and Debian's package that has it.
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

# install COMMAND...: runs it in the cache. What cannot be had is no fault of the client's.
install() {
    (cd "$CLIENTS_CACHE" && "$@") >"$CLIENTS_CACHE/install.log" 2>&1 </dev/null && return
    tail -n 20 "$CLIENTS_CACHE/install.log"
    skip "$(basename "$HERE"): could not install what it needs"
}
# install_as FILE COMMAND...: unless it went well before, with the same content of FILE and the same Python.
install_as() {
    local file=$1 stamp
    shift
    stamp=$( (cat "$file" && python3 --version) | cksum)
    [ "$(cat "$CLIENTS_CACHE/.installed" 2>/dev/null)" = "$stamp" ] && return
    install "$@"
    printf '%s\n' "$stamp" >"$CLIENTS_CACHE/.installed"
}

# What requirements.txt names, or the file REQUIREMENTS: every package with its version, in a folder of its own.
python_packages() {
    local file=${REQUIREMENTS:-$HERE/requirements.txt}
    have_pip || need pip3=python3-pip
    install_as "$file" python3 -m pip install --quiet --disable-pip-version-check --no-deps --only-binary=:all: \
        --upgrade --target packages -r "$file"
    export PYTHONPATH=$CLIENTS_CACHE/packages PYTHONDONTWRITEBYTECODE=1
}
# What package-lock.json names. Programs find it beside themselves, so they are copied there.
node_packages() {
    need node=nodejs npm=npm
    cp "$HERE"/*.js "$HERE"/package*.json "$CLIENTS_CACHE"
    install_as "$HERE/package-lock.json" npm ci --ignore-scripts --no-audit --no-fund
}

# play COMMAND...: a scenario that several clients share, SCENARIO=calls if nothing else is said. NAME.sql makes what
# they find. What the program says, and what is in the view 'afterwards', is compared with NAME.out or the file EXPECTED.
play() {
    local scenario=$CLIENTS/${SCENARIO:-calls} status=0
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
