#!/usr/bin/env bash
# Checks that libclang detection finds the libraries that bindgen can load, and ignores similar names. For example, LLVM
# alone installs libclang-cpp.so.14, with which the build panics.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/common.sh"
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/setup.sh"
on_exit rm -rf "$WORK"

# found FILE...: prints whether libclang is detected in a directory that contains these files.
found() {
    rm -rf "${WORK:?}/lib"
    mkdir -p "$WORK/lib"
    for name in "$@"; do : >"$WORK/lib/$name"; done
    succeeds libclang_in "$WORK/lib"
}
check 'nothing' no "$(found)"
check 'LLVM alone' no "$(found libLLVM-14.so libLLVM-14.so.1 libclang-cpp.so.14 libLTO.so.14)"
check 'the C++ library of another version' no "$(found libclang-cpp.so.19.1 libclang-cpp.so)"
check "Debian's libclang1" yes "$(found libclang-14.so.1 libclang-cpp.so.14)"
check "a later one's" yes "$(found libclang-19.so.19)"
check "Debian's libclang-dev" yes "$(found libclang.so libclang-14.so.14.0.6)"
check "another system's" yes "$(found libclang.so.18.1)"
check 'a static library' no "$(found libclang.a)"
check 'a folder that is missing' no "$(succeeds libclang_in "$WORK/none")"
mkdir "$WORK/second"
: >"$WORK/second/libclang-15.so"
rm -rf "${WORK:?}/lib"
check 'the second folder' yes "$(succeeds libclang_in "$WORK/lib" "$WORK/second")"

LIBRARY_FOLDERS=$WORK/none
unset LIBCLANG_PATH
check 'none of the folders of the machine' no "$(succeeds have_libclang)"
LIBRARY_FOLDERS="$WORK/none $WORK/second"
check 'one of them' yes "$(succeeds have_libclang)"
# shellcheck disable=SC2034
LIBRARY_FOLDERS=""
check "said by the user's own LIBCLANG_PATH" yes "$(LIBCLANG_PATH=/opt/clang succeeds have_libclang)"
