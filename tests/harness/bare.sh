#!/usr/bin/env bash
# Runs the README's commands in a bare Debian 12 tree that has only a Rust toolchain.
#
#   tests/harness/bare.sh [plain|conda|llvm|user]...      default: all
#
#   plain   'make demo' and 'make test' as root, with nothing installed
#   conda   the same with this machine's micromamba on the PATH
#   llvm    'make demo' as root with the package llvm, whose libraries resemble libclang
#   user    'make demo' as an ordinary user, after root has installed the packages that the error names
#
# Needs root on Debian. Trees are created by debootstrap in target/bare; the output is in target/log.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
for library in common setup server debian; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done

CASES=("$@")
[ ${#CASES[@]} -gt 0 ] || CASES=(plain conda llvm user)
for name in "${CASES[@]}"; do
    case $name in
    plain | llvm | user) ;;
    conda) have micromamba || die "the case conda needs micromamba on the PATH" ;;
    *) die "no case '$name': plain, conda, llvm, user" ;;
    esac
done
is_root || die "only root can make such a tree"
setup_cargo
# Lent to the trees.
export TOOLCHAIN
TOOLCHAIN=$(rustc --print sysroot)

# tree NAME: a fresh one, with these sources in it.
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

# demo USER: whether 'make demo' works; its output is in LOG.
demo() {
    LOG=$LOGS/bare-$name.log
    inside "$TREE" "$1" "cd ~/idempotency && make demo" >"$LOG" 2>&1 </dev/null &&
        grep -q '^Done: each of the .* answers above was checked' "$LOG"
}

install() { # [OPTION] PACKAGE...: by the root of the tree
    inside "$TREE" root "apt-get update -q && DEBIAN_FRONTEND=noninteractive apt-get install -y -q $*" \
        >"$LOGS/bare-$name-apt.log" 2>&1 </dev/null || {
        tail -n 20 "$LOGS/bare-$name-apt.log"
        return 1
    }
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
    # With what it recommends, which is where libclang-cpp is.
    install llvm || return
    [ -n "$(compgen -G "$TREE/usr/lib/*/libclang-cpp.so.*")$(compgen -G "$TREE/usr/lib/llvm-*/lib/libclang-cpp.so*")" ] ||
        die "the package llvm brings no libclang-cpp any more: this case tests nothing"
    demo root
}
case_user() {
    local told
    chroot "$TREE" useradd --create-home newcomer
    mv "$TREE/root/idempotency" "$TREE/home/newcomer/"
    chroot "$TREE" chown -R newcomer: /home/newcomer
    if demo newcomer; then
        say "it worked without what was to be installed?"
        return 1
    fi
    told=$(sed -n 's/^error: .*have root run: apt-get install //p' "$LOG")
    [ -n "$told" ] || return 1
    say "  told: apt-get install $told"
    install --no-install-recommends "$told" && demo newcomer
}

mkdir -p "$BARE" "$LOGS"
# Nothing here touches what other runs in this tree use.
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
