# shellcheck shell=bash
# Helpers for the harness's self-tests, which source this file.

# shellcheck disable=SC2034
ROOT=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd -P)
WORK=$(mktemp -d)
# The settings of the calling test run must not affect the runs under test.
unset PG_CONFIG MAJOR TEST_SETTING UPGRADE_TO ONLY TIER PG MAKEFLAGS MAKEOVERRIDES
trap 'rm -rf "$WORK"' EXIT

# shellcheck source=/dev/null
. "$(dirname "${BASH_SOURCE[0]}")/../assertions.sh"
