#!/usr/bin/env bash
# Checks that a build asks for the clang that matches the libclang that pgrx will load.
. tests/harness/checks/helpers.sh
. scripts/lib/setup.sh
unset LIBCLANG_PATH CLANG_PATH
LIBCLANG_PATTERN="$WORK/lib/libclang-*"

# needed LIBRARIES PROGRAMS: prints the missing package of a system that has only those.
needed() (
    rm -rf "${WORK:?}/lib"
    for name in $1; do echo | save "$WORK/lib/$name"; done
    programs=" $2 "
    # shellcheck disable=SC2317,SC2329
    have() { [[ $programs = *" $1 "* ]]; }
    missing_clang
)
check 'a new system needs the default clang' clang "$(needed '' '')"
check "LLVM's libclang-cpp is not a libclang" clang "$(needed libclang-cpp.so.14 '')"
check 'a libclang needs its clang' clang-14 "$(needed libclang-14.so.1 '')"
check 'a matching pair needs nothing' '' "$(needed libclang-14.so.1 clang-14)"
check 'the newest libclang decides' clang-19 "$(needed 'libclang-9.so.1 libclang-14.so.1 libclang-19.so.19' 'clang clang-14')"
check "a clang that is not Debian's needs nothing" '' "$(needed '' clang)"
check "the user's LIBCLANG_PATH is trusted" '' "$(LIBCLANG_PATH=/opt/clang needed '' '')"
check "the user's CLANG_PATH is trusted" '' "$(CLANG_PATH=/opt/clang needed libclang-14.so.1 '')"
