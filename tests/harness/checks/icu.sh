#!/usr/bin/env bash
# Checks that a build asks for the ICU headers only if the server's headers need them and the compiler cannot find them.
. tests/harness/checks/helpers.sh
. scripts/lib/setup.sh

# The stub server's headers are in WORK. -nostdinc hides this machine's headers.
pg_config_stub() { if [ "$1" = --cppflags ]; then say "-nostdinc -I$WORK"; else say "$WORK"; fi; }

say '/* #undef USE_ICU */' >"$WORK/pg_config.h"
check 'a server without ICU needs no headers' no "$(succeeds lacks_icu pg_config_stub)"

say '#define USE_ICU 1' >"$WORK/pg_config.h"
check 'missing headers are reported for a server with ICU' yes "$(succeeds lacks_icu pg_config_stub)"

echo | save "$WORK/unicode/ucol.h"
check "headers in the server's directory suffice" no "$(succeeds lacks_icu pg_config_stub)"
