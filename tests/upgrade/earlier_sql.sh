#!/usr/bin/env bash
# Between a package's update and ALTER EXTENSION UPDATE: the release's SQL on today's library answers as it did. And
# today's SQL has whatever the release's has: functions with their arguments, and columns at their places.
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
echo ok
