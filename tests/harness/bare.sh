#!/usr/bin/env bash
# Runs the commands of the README and the quick start in a bare Debian 12 tree.
#
#   tests/harness/bare.sh [plain|conda|llvm|user|quick_start]...      default: all
#
#   plain         'make demo' and 'make test' as root, with only a Rust toolchain installed
#   conda         like plain, with this machine's micromamba on the PATH
#   llvm          'make demo' as root with the package llvm, whose libraries resemble libclang
#   user          'make demo' as an ordinary user, after root has installed the packages that the error names
#   quick_start   every block of docs/quick-start.md, without Rust; only the apt-get block runs as root
#
# Needs root on Debian. debootstrap creates the trees in target/bare, and the output is written to target/log.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
for library in common setup server debian; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done

CASES=("$@")
[ ${#CASES[@]} -gt 0 ] || CASES=(plain conda llvm user quick_start)
for name in "${CASES[@]}"; do
    case $name in
    plain | llvm | user | quick_start) ;;
    conda) have micromamba || die "the case conda needs micromamba on the PATH" ;;
    *) die "unknown case '$name'; the cases are: plain conda llvm user quick_start" ;;
    esac
done
is_root || die "creating a Debian tree requires root"
# inside() mounts this toolchain in the tree.
export TOOLCHAIN=""
if [ "${CASES[*]}" != quick_start ]; then
    setup_cargo
    TOOLCHAIN=$(rustc --print sysroot)
fi

# tree NAME: creates a new tree, and copies this repository's files into it.
tree() {
    TREE=$BARE/$1
    debian_tree bookworm "$TREE"
    mkdir -p "$TREE/root/idempotency"
    sources | tar -C "$ROOT" --null -T - -cf - | tar -C "$TREE/root/idempotency" -xf -
}
sources() {
    git -C "$ROOT" ls-files -z --cached --others --exclude-standard 2>/dev/null |
        while IFS= read -r -d '' name; do if [ -e "$ROOT/$name" ]; then printf '%s\0' "$name"; fi; done
}

# demo USER: succeeds if 'make demo' works. Writes its output to LOG.
demo() {
    LOG=$LOGS/bare-$name.log
    inside "$TREE" "$1" "cd ~/idempotency && make demo" >"$LOG" 2>&1 </dev/null &&
        grep -q "^Next, run 'make shell'" "$LOG"
}

# install [OPTION] PACKAGE...: installs Debian packages in the tree.
install() {
    inside "$TREE" root "apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q $*" \
        >"$LOGS/bare-$name-apt.log" 2>&1 </dev/null || {
        tail -n 20 "$LOGS/bare-$name-apt.log"
        return 1
    }
}

# Creates the ordinary user 'newcomer', and gives it the repository.
add_newcomer() {
    chroot "$TREE" useradd --create-home newcomer
    mv "$TREE/root/idempotency" "$TREE/home/newcomer/"
    chroot "$TREE" chown -R newcomer: /home/newcomer
}

case_plain() {
    local began
    began=$(now)
    demo root || return
    say "  make demo: $(since "$began") s. $(grep '^Using ' "$LOG")"
    inside "$TREE" root "cd ~/idempotency && make test" >>"$LOG" 2>&1 </dev/null
}
case_conda() { cp "$(command -v micromamba)" "$TREE/usr/local/bin/" && case_plain; }
case_llvm() {
    # libclang-cpp is among the recommended packages, so they are installed too.
    install llvm || return
    [ -n "$(compgen -G "$TREE/usr/lib/*/libclang-cpp.so.*")$(compgen -G "$TREE/usr/lib/llvm-*/lib/libclang-cpp.so*")" ] ||
        die "the package llvm no longer installs libclang-cpp, so this case tests nothing"
    demo root
}
case_user() {
    local packages
    add_newcomer
    if demo newcomer; then
        say "'make demo' should have failed without the packages"
        return 1
    fi
    packages=$(sed -n 's/^error: .*have root run: apt-get install //p' "$LOG")
    [ -n "$packages" ] || return 1
    say "  the error asks for: apt-get install $packages"
    install --no-install-recommends "$packages" && demo newcomer
}
# The tree shares this machine's network, but the commands reach only the tree's servers: pg_virtualenv starts
# PostgreSQL on a free port and exports that port, and quick_start.py gives Flask a Unix socket. inside() ends any
# remaining process.
case_quick_start() {
    local TOOLCHAIN="" output=$LOGS/bare-$name.out
    LOG=$LOGS/bare-$name.log
    add_newcomer
    quick_start packages | inside "$TREE" root bash >"$LOG" 2>&1 &&
        quick_start debian | inside "$TREE" newcomer 'cd ~/idempotency && bash' 2>>"$LOG" | tee "$output" >>"$LOG" &&
        quick_start check <"$output" >>"$LOG"
}
quick_start() { python3 -B tests/docs/quick_start.py "$1"; }

mkdir -p "$BARE" "$LOGS"
# This script changes only target/bare and its own logs, so it can run concurrently with the tests.
exec 9>"$BARE/.lock"
flock -n 9 || die "another run of this script holds $BARE"
failed=0
for name in "${CASES[@]}"; do
    started=$(now)
    tree "$name"
    status=0
    case $name in
    plain) case_plain ;;
    conda) case_conda ;;
    llvm) case_llvm ;;
    user) case_user ;;
    quick_start) case_quick_start ;;
    esac || status=$?
    if [ "$status" = 0 ]; then
        say "ok      $name ($(since "$started") s): $(tail -n 1 "$LOG")"
        rm -rf --one-file-system "$TREE"
    else
        failed=1
        say "FAILED  $name ($(since "$started") s)"
        tail -n 30 "$LOG"
        say "the tree is in ${TREE#"$ROOT"/}, the whole output in ${LOG#"$ROOT"/}"
    fi
done
exit "$failed"
