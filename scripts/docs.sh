#!/usr/bin/env bash
# make docs: builds the manual's site into target/site/html. A warning fails the build.
# Needs Python 3.11 and Node.js 26, and installs the tools that site/ pins into target/site.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."
for library in common setup; do
    # shellcheck source=/dev/null
    . "scripts/lib/$library.sh"
done
SITE=$TARGET/site

# install_once FUNCTION FILE: runs FUNCTION, unless it has already installed the versions that FILE pins.
install_once() {
    local stamp
    stamp=$(python3 --version && cksum <"$2")
    [ "$(cat "$SITE/.$1" 2>/dev/null)" != "$stamp" ] || return 0
    say "installing the packages of $2"
    rm -f "$SITE/.$1"
    logged "site-$1" "$1"
    say "$stamp" >"$SITE/.$1"
}
python_tools() { pip_folder "$SITE/python" -r site/requirements.txt; }
node_tools() { cp site/package{,-lock}.json "$SITE" && (cd "$SITE" && npm ci --ignore-scripts --no-audit --no-fund); }

# Reads a copy of the package, because TypeScript looks for node_modules only in parent directories.
typescript_reference() {
    mkdir "$SITE/package"
    cp -r clients/typescript/{src,tsconfig.json} "$SITE/package"
    # The adapters export this type only through aliases, so it gets a separate page.
    say "export type { RouteOptions, Scope } from './http/options.js';" >"$SITE/package/src/RouteOptions.ts"
    cp site/typedoc.json "$SITE"
    (cd "$SITE" && node_modules/.bin/typedoc --logLevel Warn --out source/typescript)
}

build() {
    install_once python_tools site/requirements.txt
    install_once node_tools site/package-lock.json
    rm -rf "$SITE"/{package,source,doctrees,html}
    typescript_reference
    python3 -B site/stage.py
    mkdir -p "$SITE/html/_static"
    cp "$SITE/node_modules/@mermaid-js/tiny/dist/mermaid.tiny.js" "$SITE/html/_static"
    cp "$SITE/node_modules/@mermaid-js/tiny/LICENSE" "$SITE/html/_static/mermaid.LICENSE.txt"
    PYTHONDONTWRITEBYTECODE='' PYTHONPYCACHEPREFIX=$TARGET/pycache PYTHONPATH=$SITE/python:$ROOT/clients/python/src \
        python3 -m sphinx --quiet --fail-on-warning --conf-dir site --doctree-dir "$SITE/doctrees" \
        "$SITE/source" "$SITE/html"
}

setup_python
have npm || install_packages npm
mkdir -p "$SITE"
build
say "The site is in target/site/html. Open index.html, or run: python3 -m http.server -b 127.0.0.1 -d target/site/html"
