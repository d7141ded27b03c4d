# shellcheck shell=bash
# Precedes every command that a test runs through Shell, in shell.py.
set -euo pipefail
for library in scripts/lib/{common,setup,server,cluster,build}.sh tests/conformance/environment.sh; do
    # shellcheck source=/dev/null
    . "$library"
done
PATH=$PATH:$HOME/.cargo/bin

# need PROGRAM [PACKAGE]: root installs a missing program from Debian. For other users, the test is skipped.
need() {
    if have "$1"; then return; fi
    if is_root && have apt-get; then install_packages "${2:-$1}"; else skip "not installed here: ${2:-$1}"; fi
}
# need_unpacked PROGRAM [PACKAGE]: like need, for a self-contained program whose package would start a service. The
# package is only unpacked into TOOLS/unpacked, so none of its scripts runs.
need_unpacked() {
    PATH=$PATH:$TOOLS/unpacked/usr/bin:$TOOLS/unpacked/usr/sbin
    if have "$1"; then return; fi
    if is_root && have apt-get; then logged "apt-$1" locked apt unpack "${2:-$1}"; else skip "not installed here: $1"; fi
}
unpack() {
    mkdir -p "$TOOLS/unpacked" && cd "$TOOLS/unpacked" &&
        { apt-get download -q "$1" || { apt-get update -q && apt-get download -q "$1"; }; } &&
        dpkg-deb --extract "$1"_*.deb . && rm "$1"_*.deb
}
# use_conda PACKAGE[=VERSION]: puts that package of conda-forge first on the PATH. Without conda, the test is skipped.
use_conda() {
    local prefix=$TOOLS/${1/=/-}
    [ -e "$prefix/.complete" ] || conda_program >/dev/null || skip "$1 needs micromamba, mamba or conda on the PATH"
    locked "conda-$1" conda_once "$prefix" "$1"
    PATH=$prefix/bin:$PATH
}
need_chromium() { need "${CHROMIUM:-chromium}" chromium; }
need_pgpool() { need_unpacked pgpool pgpool2 && { pgpool --version || install_packages libmemcached11 libpq5; }; }
need_node() { have_node || skip "Node.js 26 or later and npm are required"; }
# need_component rustfmt|clippy
need_component() {
    if cargo "${1#rust}" --version >/dev/null 2>&1; then return; fi
    if is_root; then locked rustup rustup component add "$1"; else skip "the Rust toolchain has no $1"; fi
}
