# shellcheck shell=bash
# Builds the three packages, with their pinned dependencies, for the tests and the benchmark. The conformance tests and
# examples run from a copy of the sources, $WEB_TREE, because Node looks for node_modules only in parent directories.

WEB=$TARGET/conformance
WEB_TREE=$WEB/node/tree
WEB_SOURCES=(.gitignore CHANGELOG.md LICENSE README.md package.json clients docs examples
    sql/hosted/idempotency.sql tests/conformance tests/upgrade)

have_node() { have npm && node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)'; }

# The packages are tested on the latest Python, from conda-forge. Without conda, the one on the PATH takes its place.
LATEST_PYTHON=python=3.15
link_latest_python() {
    conda_program >/dev/null || return 0
    local prefix=$TOOLS/${LATEST_PYTHON/=/-}
    locked "conda-$LATEST_PYTHON" conda_once "$prefix" "$LATEST_PYTHON" || return
    [ "$WEB/bin/python3" -ef "$prefix/bin/python3" ] || { mkdir -p "$WEB/bin" && ln -sf "$prefix/bin/python3" "$WEB/bin"; }
}
on_latest_python() { locked latest-python link_latest_python && PATH=$WEB/bin:$PATH "$@"; }

# in_web COMMAND...: runs COMMAND with the installed packages on PYTHONPATH and PATH.
in_web() {
    PYTHONPATH=$WEB/package:$WEB/python:$WEB_TREE/examples/http/python${WEB_PYTHONPATH:+:$WEB_PYTHONPATH} \
        PYTHONPYCACHEPREFIX=$TARGET/pycache PYTHONDONTWRITEBYTECODE='' no_proxy=127.0.0.1${no_proxy:+,$no_proxy} \
        PATH=$WEB/bin:$WEB/node/node_modules/.bin:$WEB/python/bin:$PATH "$@"
}

web_environment() {
    mkdir -p "$WEB/node"
    when_changed web_node_dependencies tests/conformance/package-lock.json &&
        python_packages &&
        when_changed web_build "${WEB_SOURCES[@]}"
}
python_packages() { on_latest_python when_changed web_python_dependencies tests/conformance/requirements.txt; }
# when_changed FUNCTION PATH...: runs FUNCTION, unless these files are unchanged since its last successful run.
when_changed() { mkdir -p "$WEB" && locked "$1" run_unless_stamped "$@"; }
run_unless_stamped() {
    local stamp
    stamp=$( (python3 --version && web_archive --mtime=@0 "${@:2}") | cksum)
    [ "$(cat "$WEB/.$1" 2>/dev/null)" != "$stamp" ] || return 0
    rm -f "$WEB/.$1"
    "$1" && say "$stamp" >"$WEB/.$1"
}
web_archive() { tar -c -C "$ROOT" --sort=name --exclude={node_modules,dist,target,__pycache__,'.*_cache','*.tgz'} "$@"; }

# web_npm DIRECTORY SOURCE: installs the packages of SOURCE/package-lock.json into DIRECTORY.
web_npm() { cp "$2"/package{,-lock}.json "$1" && (cd "$1" && npm ci --ignore-scripts --no-audit --no-fund --loglevel=error); }
web_python_dependencies() { pip_folder "$WEB/python" -r "$ROOT/tests/conformance/requirements.txt"; }
web_node_dependencies() { web_npm "$WEB/node" "$ROOT/tests/conformance"; }

# The tests use the built wheel and tarball, as applications do.
web_build() {
    local installed=$WEB_TREE/node_modules/pg-idempotency
    rm -rf "$WEB_TREE" "$WEB/dist"
    mkdir -p "$installed" "$WEB/dist"
    web_archive "${WEB_SOURCES[@]}" | tar -x -C "$WEB_TREE" &&
        in_web python3 -m build --no-isolation --outdir "$WEB/dist" "$WEB_TREE/clients/python" &&
        pip_folder "$WEB/package" "$WEB"/dist/*.whl &&
        (cd "$WEB_TREE/clients/typescript" && npm pack --loglevel=error --pack-destination "$WEB/dist") &&
        tar -xz --strip-components=1 -C "$installed" -f "$WEB"/dist/*.tgz &&
        in_web tsc --project "$WEB_TREE/examples/http/typescript" && in_web tsc --project "$WEB_TREE/examples/jobs"
}

# web_database extension|sql_edition: installs that edition and the example tables in $PGDATABASE, as an unprivileged role.
web_database() {
    sql -c 'CREATE ROLE owner LOGIN' -c 'CREATE ROLE shop LOGIN' -c 'CREATE ROLE jobs LOGIN' \
        -c "ALTER DATABASE $PGDATABASE OWNER TO owner" || return
    if [ "$1" = extension ]; then
        sql -U owner -c 'CREATE SCHEMA idempotency' -c 'CREATE EXTENSION idempotency SCHEMA idempotency'
    else
        in_web python3 -c 'import pg_idempotency, psycopg; pg_idempotency.install(psycopg.connect(user="owner"))'
    fi && sql -U owner -f "$ROOT/examples/http/schema.sql" -f "$ROOT/tests/conformance/schema.sql" >/dev/null
}

# ---- the Python package's own tests, and the recipes ----

# run_module FOLDER MODULE ARGUMENT...: runs a Python module with the dependencies in that folder of $WEB.
run_module() { PYTHONPATH=$WEB/$1 PYTHONPYCACHEPREFIX=$TARGET/pycache PYTHONDONTWRITEBYTECODE='' python3 -m "${@:2}"; }
in_python() { on_latest_python run_module "$@"; }
python_oldest_packages() { when_changed python_oldest_dependencies clients/python/tests/requirements-oldest.txt; }
python_oldest_dependencies() { pip_folder "$WEB/python_oldest" -r "$ROOT/clients/python/tests/requirements-oldest.txt"; }
recipes_packages() { on_latest_python when_changed recipes_dependencies tests/recipes/requirements.txt; }
recipes_dependencies() { pip_folder "$WEB/recipes" -r "$ROOT/tests/recipes/requirements.txt"; }
recipes_node_packages() { when_changed recipes_node_dependencies tests/recipes/package-lock.json; }
recipes_node_dependencies() { mkdir -p "$WEB/recipes_node" && web_npm "$WEB/recipes_node" "$ROOT/tests/recipes"; }

# ---- the TypeScript package's own tests, which run in a copy ----

TYPESCRIPT=$TARGET/typescript/clients/typescript
TYPESCRIPT_SOURCES=(LICENSE package.json clients/{cases.json,sql_cases.json,typescript} sql/hosted/idempotency.sql
    tests/upgrade/0.5.0/hosted.sql)
typescript_build() {
    mkdir -p "$TYPESCRIPT"
    when_changed typescript_dependencies clients/typescript/package-lock.json &&
        when_changed typescript_compile "${TYPESCRIPT_SOURCES[@]}"
}
typescript_dependencies() { web_npm "$TYPESCRIPT" "$ROOT/clients/typescript"; }
typescript_compile() {
    rm -rf "$TYPESCRIPT"/{src,test}
    web_archive --exclude=client "${TYPESCRIPT_SOURCES[@]}" | tar -x -C "$TARGET/typescript" &&
        (cd "$TYPESCRIPT" && npm run pretest)
}

# ---- the crate ----

in_crate() (cd "$ROOT/clients/rust" && CARGO_TARGET_DIR=$TARGET/rust "$@")
# crate_cargo COMMAND [ARGUMENT...]: selects the crate, its example and the conformance application together, so that
# each dependency is compiled once.
crate_cargo() { in_crate cargo "$1" --quiet --locked --workspace --all-features "${@:2}"; }
# axum_programs [--release]: builds the applications of the conformance suite and its benchmark, unless FRAMEWORKS
# excludes axum, and exports their directory as AXUM_PROGRAMS.
axum_programs() {
    [[ " ${FRAMEWORKS:-axum} " = *" axum "* ]] || return 0
    local profile=${1:-debug}
    crate_cargo build --bins "$@" && export AXUM_PROGRAMS=$TARGET/rust/${profile#--}
}
