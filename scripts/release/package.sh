#!/usr/bin/env bash
# Builds the file that a registry receives from HEAD, into target/dist/PACKAGE. Publishes nothing.
#
#   scripts/release/package.sh python|typescript|rust|pgxn TAG REPOSITORY_URL
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
# shellcheck source=/dev/null
. scripts/lib/common.sh

package_python() {
    # The versions in requirements/runtime.txt of gh-action-pypi-publish v1.14.2, which uploads the files. A newer twine
    # could accept metadata that the action rejects.
    local pins=(twine==7.0.0 packaging==26.2 readme-renderer==44.0)
    pins+=(build==1.6.1 hatchling==1.33.0)
    local -x PYTHONPATH
    PYTHONPATH=$TOOLS/release-$(cksum <<<"${pins[*]}" | cut -d' ' -f1)
    if [ ! -e "$PYTHONPATH/twine" ]; then
        python3 -m pip install --quiet --disable-pip-version-check --no-compile --only-binary=:all: \
            --target "$PYTHONPATH" "${pins[@]}"
    fi
    python3 -m build --no-isolation --outdir "$DIST" clients/python
    python3 -m twine check --strict "$DIST"/*
}
package_typescript() {
    cd clients/typescript
    npm ci --ignore-scripts --no-audit --no-fund
    npm pack --pack-destination "$DIST"
}
package_rust() {
    cargo package --locked --no-verify --allow-dirty --manifest-path clients/rust/Cargo.toml --target-dir target
    cp target/package/*.crate "$DIST"
}
package_pgxn() { python3 -m zipfile --create "$DIST/${SOURCE##*/}.zip" "$SOURCE"; }

if [ $# != 3 ] || ! declare -F "package_$1" >/dev/null; then
    die "usage: scripts/release/package.sh python|typescript|rust|pgxn TAG REPOSITORY_URL"
fi
DIST=$TARGET/dist/$1
SOURCE=$DIST.source/idempotency-${2#v}
rm -rf "$DIST" "$DIST.source"
mkdir -p "$DIST" "$SOURCE"
# In a container, another user may own the tree, which Git rejects by default.
git -c safe.directory="$ROOT" archive HEAD | tar -x -C "$SOURCE"
cd "$SOURCE"
python3 "$ROOT/scripts/release/metadata.py" "$2" "$3"
"package_$1"
