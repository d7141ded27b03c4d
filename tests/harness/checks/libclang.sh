#!/usr/bin/env bash
# Checks that libclang detection finds the libraries that bindgen can load, and ignores similar names. For example, LLVM
# alone installs libclang-cpp.so.14, with which the build panics.
. tests/harness/checks/helpers.sh
. scripts/lib/setup.sh

# found FILE...: prints whether libclang is detected in a directory that contains these files.
found() {
    rm -rf "${WORK:?}/lib"
    mkdir -p "$WORK/lib"
    for name in "$@"; do : >"$WORK/lib/$name"; done
    succeeds libclang_in "$WORK/lib"
}
check 'an empty directory has no libclang' no "$(found)"
check "LLVM's libraries are ignored" no "$(found libLLVM-14.so libLLVM-14.so.1 libclang-cpp.so.14 libLTO.so.14)"
check 'libclang-cpp is ignored' no "$(found libclang-cpp.so.19.1 libclang-cpp.so)"
check "Debian's libclang1-14 is found" yes "$(found libclang-14.so.1 libclang-cpp.so.14)"
check "Debian's libclang1-19 is found" yes "$(found libclang-19.so.19)"
check "Debian's libclang-dev is found" yes "$(found libclang.so libclang-14.so.14.0.6)"
check 'a name that ends with the version is found' yes "$(found libclang.so.18.1)"
check 'a static library is ignored' no "$(found libclang.a)"
check 'a missing directory has no libclang' no "$(succeeds libclang_in "$WORK/none")"

echo | save "$WORK/second/libclang-15.so"
check 'the search continues after a missing directory' yes "$(succeeds libclang_in "$WORK/none" "$WORK/second")"

# found_on_system DIRECTORIES: prints whether libclang is detected on a system with these library directories.
found_on_system() { LIBRARY_FOLDERS=$1 succeeds have_libclang; }
unset LIBCLANG_PATH
check 'a system without libclang is recognized' no "$(found_on_system "$WORK/none")"
check 'every system directory is searched' yes "$(found_on_system "$WORK/none $WORK/second")"
check "the user's LIBCLANG_PATH is trusted" yes "$(LIBCLANG_PATH=/opt/clang found_on_system '')"
