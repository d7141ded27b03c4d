# shellcheck shell=bash
# ---- lint_scripts: Python, JavaScript and TypeScript --------------------------------------------
#
# The linters check every file, and the type checkers those outside tests/. The tools are pinned in tests/conformance.
# The packages in clients/ have their own configuration, and their own tiers check them.

tier_lint_scripts_files() { if [ "$MAJOR" = "${VERSIONS[0]}" ]; then printf '%s\n' ruff mypy eslint tsc; fi; }
tier_lint_scripts() { with_web_environment each_script_check; }
each_script_check() {
    local name
    for name in "${FILES[@]}"; do run_test "$name" in_web "check_$name" || true; done
}

# script_files SUFFIX_PATTERN
script_files() {
    find "$ROOT" -mindepth 1 \( -name target -o -name '.?*' -o -name node_modules -o -name dist -o -path "$ROOT/clients" \) -prune -o -type f -printf '%P\n' |
        grep -E "\.($1)\$" | grep -vxFf "$ROOT/tests/harness/lint/unchecked_scripts.txt"
}
script_sources() { script_files "$1" | grep -v '^tests/'; }

check_ruff() (cd "$ROOT" && script_files py | xargs ruff check --no-cache --config tests/harness/lint/ruff.toml)
# The examples also import packages that are pinned in tests/recipes.
check_mypy() (
    recipes_packages && cd "$ROOT" &&
        script_sources py | PYTHONPATH=$PYTHONPATH:$WEB/recipes xargs mypy --strict --cache-dir "$WEB/mypy"
)
check_eslint() (
    # The configuration imports from node_modules.
    cp "$ROOT/tests/harness/lint/eslint.config.js" "$WEB/node" && cd "$ROOT" &&
        script_files '[cm]?[jt]s' | xargs eslint --max-warnings 0 --config "$WEB/node/eslint.config.js"
)
# Building the package and the examples has already checked the TypeScript files in strict mode, but not the build script.
check_tsc() (
    cd "$ROOT" && { script_sources '[cm]?js' || true; say clients/typescript/build.js; } | xargs tsc --noEmit --strict --allowJs --checkJs --module nodenext \
        --skipLibCheck --types node --typeRoots "$WEB/node/node_modules/@types"
)
