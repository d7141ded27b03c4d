#!/usr/bin/env bash
# Installs a package outside the checkout. Each installation must have its README and the manual, install the SQL
# edition and replay a key.
#
#   install.sh python              from the built wheel and from a Git URL
#   install.sh typescript          from the built archive, and with the manual's command
#   install.sh npm11|npm12         with the manual's command on that npm, and from a Git URL where it allows that
set -euo pipefail
cd "$(dirname "$0")/../.."
for library in scripts/lib/common.sh tests/conformance/environment.sh; do
    # shellcheck source=/dev/null
    . "$library"
done
work=$(mktemp -d)
on_exit rm -rf "$work"
cd "$work"

# The repository is created from the working tree, so that uncommitted changes are tested too.
git init -q origin
web_archive "${WEB_SOURCES[@]}" | tar -x -C origin
git -C origin add .
git -C origin -c user.name=test -c user.email=test@localhost commit -q -m test

# check_python NAME SOURCE: installs SOURCE into the directory NAME, and uses NAME as the schema.
check_python() {
    python3 -m pip install --quiet --disable-pip-version-check --target "$1" "$2"
    test -e "$1/pg_idempotency/py.typed"
    python3 -B "$ROOT/tests/docs/installed.py" python "$1"/pg_idempotency{,}
    PYTHONPATH=$1 python3 -S -c 'import pg_idempotency.aio, pg_idempotency.http'
    PYTHONPATH=$1:$WEB/python python3 - "$1" <<'PYTHON'
import sys, psycopg
from pg_idempotency import install, once
connection, schema = psycopg.connect(), sys.argv[1]
install(connection, schema=schema)
assert [once(connection, "s", "o:v1", "k", {}, lambda _: n, schema=schema).response for n in (1, 2)] == [1, 1]
PYTHON
}
# check_typescript NAME COMMAND...: likewise, with a command that installs the package.
check_typescript() (
    mkdir "$1" && cd "$1"
    say '{}' >package.json
    "${@:2}"
    test -e node_modules/pg-idempotency/dist/index.d.ts
    python3 -B "$ROOT/tests/docs/installed.py" typescript node_modules/pg-idempotency{,/dist}
    ln -s "$WEB/node/node_modules/pg" node_modules/driver
    SCHEMA=$1 node --input-type=module <<'JAVASCRIPT'
import assert from 'node:assert';
import pg from 'driver';
import { installSql, once } from 'pg-idempotency';
import 'pg-idempotency/http';
const pool = new pg.Pool({ allowExitOnIdle: true }), options = { schema: process.env.SCHEMA };
await pool.query(installSql(options));
for (const n of [1, 2]) assert.equal((await once(pool, 's', 'o:v1', 'k', {}, () => n, options)).response, 1);
JAVASCRIPT
)
export npm_config_prefer_offline=true npm_config_audit=false npm_config_fund=false npm_config_loglevel=error
# The package must not pull in its optional dependencies, and must load without them.
install_alone() { npm install "$1" && test ! -e node_modules/pg; }
# Runs the first shell block of the manual's page.
install_as_documented() {
    local command
    command=$(awk '/^```/ && found { exit } found; /^```sh$/ { found = 1 }' "$ROOT/docs/typescript.md")
    git clone -q "$work/origin" "$work/clone"
    sh -ec "${command//\/path\/to\/clone/$work/clone}"
    test -z "$(git -C "$work/clone" status --porcelain)"
    # The application must not depend on the clone afterward.
    rm -rf "$work/clone"
}
# use_npm MAJOR: puts the newest release of that npm on the PATH.
use_npm() {
    npm install --prefix "$work/npm" --prefer-offline=false "npm@$1"
    PATH=$work/npm/node_modules/.bin:$PATH
    [[ $(npm --version) = "$1".* ]]
}

case $1 in
python)
    check_python from_wheel "$WEB"/dist/*.whl
    check_python from_git "git+file://$work/origin#subdirectory=clients/python"
    ;;
typescript)
    check_typescript from_tarball install_alone "$WEB"/dist/*.tgz
    check_typescript as_documented install_as_documented
    # Yarn takes half a minute for a git URL, so only its requirement is checked: it runs prepack instead of prepare.
    node -e 'const { scripts } = require(process.argv[1]); assert.equal(scripts.prepack, scripts.prepare)' "$ROOT/package.json"
    ;;
npm*)
    use_npm "${1#npm}"
    check_typescript as_documented install_as_documented
    if [ "${1#npm}" -lt 12 ]; then check_typescript from_git install_alone "git+file://$work/origin"; fi
    ;;
*) die "usage: tests/conformance/install.sh python|typescript|npm11|npm12" ;;
esac
