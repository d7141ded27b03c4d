#!/usr/bin/env bash
# Tests the state between a package update and ALTER EXTENSION UPDATE: the release's SQL must return the same results
# with the current library. Also checks that the current SQL keeps the release's functions, arguments and column order.
# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/helpers.sh"
(cd "$RELEASE" && sha256sum --check --quiet SHA256SUMS) || fail 'what was released is not changed any more'
make_roles
install_earlier
make_data earlier
sql -d earlier -f "$HERE/contract.sql" >"$WORK/earlier"
replays earlier
install_today
make_data fresh
sql -d fresh -f "$HERE/contract.sql" >"$WORK/fresh"
check 'all that the release has is there' '' "$(LC_ALL=C comm -23 "$WORK/earlier" "$WORK/fresh")"
finish fresh
