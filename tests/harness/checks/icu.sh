#!/usr/bin/env bash
# Checks that a build asks for the ICU headers only if the server's headers need them and the compiler cannot find them.
set -euo pipefail
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/common.sh"
# shellcheck source=/dev/null
. "$ROOT/scripts/lib/setup.sh"
on_exit rm -rf "$WORK"

# -nostdinc hides this machine's headers.
pg_config_stub() { if [ "$1" = --cppflags ]; then say "-nostdinc -I$WORK"; else say "$WORK"; fi; }

say '/* #undef USE_ICU */' >"$WORK/pg_config.h"
check 'a server without ICU' no "$(succeeds lacks_icu pg_config_stub)"
say '#define USE_ICU 1' >"$WORK/pg_config.h"
check 'a server with ICU, and no headers' yes "$(succeeds lacks_icu pg_config_stub)"
mkdir "$WORK/unicode"
: >"$WORK/unicode/ucol.h"
check "headers in the server's own directory" no "$(succeeds lacks_icu pg_config_stub)"
