# shellcheck shell=bash
# The command lines of the linters in test_lint.py.

clippy_extension() {
    need_component clippy
    use_bindings "$PG_CONFIG"
    cargo clippy --quiet --locked --all-targets --no-default-features --features "pg$MAJOR" -- -D warnings
}

# clippy_program FOLDER: the programs share a target directory, because most of their dependencies are the same.
clippy_program() {
    need_component clippy
    cargo clippy --quiet --locked --all-targets --manifest-path "$1/Cargo.toml" --target-dir "$TARGET/stress" -- -D warnings
}

# compile_headers OPTION...
compile_headers() {
    cc -fsyntax-only -Wall -Werror "$@" -I "$("$PG_CONFIG" --includedir-server)" \
        -isystem "$("$PG_CONFIG" --includedir)" -isystem scripts/include tests/harness/lint/headers.c
}

# check_patches FILE...
check_patches() {
    local patch
    # Inside another repository, git would skip the files without an error.
    for patch; do GIT_DIR=/dev/null git apply --check --recount "$patch" || die "update $patch"; done
}

# eslint_scripts FILE...
eslint_scripts() {
    # The configuration imports from node_modules.
    cp tests/harness/lint/eslint.config.js "$WEB/node"
    in_web eslint --max-warnings 0 --config "$WEB/node/eslint.config.js" "$@"
}

# tsc_scripts FILE...
tsc_scripts() {
    in_web tsc --noEmit --strict --allowJs --checkJs --module nodenext --skipLibCheck --types node \
        --typeRoots "$WEB/node/node_modules/@types" "$@"
}
