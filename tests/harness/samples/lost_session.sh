# shellcheck shell=bash
# An error ends the second session inside a command substitution, whose status is ignored.
. tests/harness/scenario.sh
. tests/harness/session.sh
open_session
in_session 'SELECT 6 * 7'
: "$(in_session 'SELECT 1 / 0')"
echo continued
