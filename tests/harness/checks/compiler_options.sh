#!/usr/bin/env bash
# Checks which of a server's compiler options scripts/pgrx/pg_config passes on to pgrx.
. tests/harness/checks/helpers.sh
export SERVER_PG_CONFIG=$WORK/pg_config
# shellcheck disable=SC2016
lines '#!/bin/sh' 'printf "%s\n" "${REPORTED:?}"' >"$SERVER_PG_CONFIG"
chmod +x "$SERVER_PG_CONFIG"
# passed OPTIONS [PG_CONFIG_ARGUMENT]
passed() { REPORTED=$1 scripts/pgrx/pg_config "${2:---cflags}"; }

check "conda-forge's optimizations are dropped" '-fwrapv -march=nocona -O2 -isystem /conda/include' \
    "$(passed '-fwrapv -march=nocona -ftree-vectorize -O2 -pipe -fno-merge-constants -isystem /conda/include')"
check "Fedora's hardening is dropped" '-Wp,-D_FORTIFY_SOURCE=3 -m64' \
    "$(passed '-Wp,-D_FORTIFY_SOURCE=3 -specs=/usr/lib/rpm/redhat/redhat-annobin-cc1 -m64 -mtls-dialect=gnu2')"
check "GCC's warnings are dropped, also from CPPFLAGS" -D_GNU_SOURCE \
    "$(passed '-Werror -Wno-stringop-truncation -D_GNU_SOURCE' --cppflags)"
for option in -fshort-enums -fpack-struct=4 -fshort-wchar -funsigned-char -fno-signed-char -freg-struct-return -m32 \
    -malign-double -mlong-double-64 -mabi=ms -fplugin=randomize_layout -fsso-struct=big-endian -DUSE_VALGRIND -funknown; do
    check "$option is kept, because it may change the ABI" "$option" "$(passed "-g $option")"
done
check 'a quoted value stays whole' "-I'/a -g' -DB=* -O2" "$(passed "-I'/a -g' -DB=* -O2")"
check 'other settings are unchanged' '-g -pipe' "$(passed '-g -pipe' --configure)"
check "a failure of the server's pg_config is reported" no "$(succeeds passed '')"
