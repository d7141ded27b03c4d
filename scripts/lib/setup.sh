# shellcheck shell=bash
# Provides the tools that builds and tests need, except the Rust toolchain. As root on Debian, missing packages are
# installed; other users get one line that names them.

# setup_tools [PACKAGE...]: what building the extension needs, plus these Debian packages.
setup_tools() {
    have cc || set -- "$@" gcc
    have_header stdio.h || set -- "$@" libc6-dev
    have make || set -- "$@" make
    # Elsewhere libclang has other locations, and bindgen reports its absence.
    if have apt-get && ! have_libclang; then set -- "$@" libclang-dev; fi
    if [ $# -gt 0 ]; then install_packages "$@"; fi
    setup_cargo
}
# Prints the Debian packages that are missing for tests/run.
test_packages() {
    have_pip || say python3-pip
    have pgrep || say procps
    # cargo pgrx test --runas starts the server through sudo.
    if is_root && ! have sudo; then say sudo; fi
}

have_header() { printf '#include <%s>\n' "$1" | cc -E -x c - >/dev/null 2>&1; }
have_pip() { python3 -m pip --version >/dev/null 2>&1; }
# What bindgen looks for. Not libclang-cpp.so.14, which comes with LLVM alone and which it cannot use.
have_libclang() {
    [ -n "${LIBCLANG_PATH:-}" ] || libclang_in "${LIBRARY_FOLDERS[@]}"
}
LIBRARY_FOLDERS=(/usr/lib/llvm-*/lib /usr/lib /usr/lib64 /usr/lib/*-linux-gnu /usr/local/lib)
libclang_in() {
    local dir name
    for dir in "$@"; do
        for name in "$dir"/libclang.so "$dir"/libclang.so.* "$dir"/libclang-[0-9]*.so "$dir"/libclang-[0-9]*.so.*; do
            if [ -e "$name" ]; then return 0; fi
        done
    done
    return 1
}
apt_knows() { [ -n "$(apt-cache madison "$1" 2>/dev/null)" ]; }
package_version() { dpkg-query -W -f '${Version}' "$1" 2>/dev/null || true; }

install_packages() {
    local list
    list=$(printf '%s\n' "$@" | sort -u | tr '\n' ' ')
    if ! have apt-get; then
        die "missing on this machine; install the equivalents of Debian's: $list"
    elif ! is_root; then
        die "missing on this machine; have root run: apt-get install $list"
    fi
    # Debian makes a cluster when it installs a server; the harness neither needs nor touches it.
    say "installing from Debian: $list"
    # shellcheck disable=SC2086
    logged apt apt_install $list
}
apt_install() {
    export DEBIAN_FRONTEND=noninteractive
    # Two tiers may want something at a time.
    apt-get update -q && apt-get install -y -q --no-install-recommends -o DPkg::Lock::Timeout=300 "$@"
}

# The mirror that the machine's own apt uses.
debian_mirror() {
    cat /etc/apt/sources.list /etc/apt/sources.list.d/*.list /etc/apt/sources.list.d/*.sources 2>/dev/null |
        sed -nE 's/^deb( \[[^]]*\])? +([a-z]+:[^ ]*) .*/\2/p;s/^URIs: *([^ ]+).*/\1/p' | grep -v security | sed -n 1p
}

# debian_source SUITE PACKAGE FOLDER: what upstream released of it, unpacked in FOLDER/source. Any suite's packages are
# found: through a configuration of apt of our own, beside the machine's.
debian_source() {
    local suite=$1 package=$2 work=$3 mirror options keyring=/usr/share/keyrings/debian-archive-keyring.gpg
    # What Debian's signatures are checked with.
    [ -e $keyring ] || install_packages debian-archive-keyring
    mirror=$(debian_mirror)
    [ -n "$mirror" ] || die "no mirror of Debian's in the configuration of apt"
    mkdir -p "$work/lists/partial" "$work/cache/archives/partial"
    printf 'deb-src [signed-by=%s] %s %s main\n' "$keyring" "$mirror" "$suite" >"$work/sources.list"
    options=(-q -o "Dir::Etc::sourcelist=$work/sources.list" -o Dir::Etc::sourceparts=-
        -o "Dir::State::lists=$work/lists" -o "Dir::Cache=$work/cache" -o APT::Get::List-Cleanup=0
        -o APT::Sandbox::User=root)
    apt-get "${options[@]}" update &&
        (cd "$work" && apt-get "${options[@]}" source --download-only "$package") || return
    rm -rf "$work/source"
    mkdir "$work/source"
    tar -xf "$work/${package}"_*.orig.tar.* -C "$work/source" --strip-components 1
}

setup_cargo() {
    have cargo || PATH=$HOME/.cargo/bin:$PATH
    have cargo || die "no Rust toolchain: install one (rustup.rs), so that 'cargo' is on PATH"
}

# cargo-pgrx must have exactly pgrx's version. A debug build compiles three times faster, and the default features
# need OpenSSL's headers only to download servers.
setup_cargo_pgrx() {
    local version
    version=$(sed -n 's/^pgrx = .*"=\([0-9.]*\)".*/\1/p' "$ROOT/Cargo.toml")
    # Cargo searches its own bin directory first unless the PATH lists it.
    PATH=$TOOLS/bin:$PATH:${CARGO_HOME:-$HOME/.cargo}/bin
    [ "$(cargo pgrx --version 2>/dev/null)" = "cargo-pgrx $version" ] && return
    say "building cargo-pgrx $version (a few minutes, once)"
    locked cargo-pgrx logged cargo-pgrx cargo install --debug --locked --no-default-features \
        --config profile.dev.debug=false --root "$TOOLS" --version "=$version" cargo-pgrx
}
