# shellcheck shell=bash
# What the scripts about replica sets share, beside the functions for raft groups.

# shellcheck source=scripts/tests/groups/common.sh
. "$(dirname "${BASH_SOURCE[0]}")/../groups/common.sh"

sets() { "$SERVER" sets "$@" --endpoints "$(client_urls)"; }
# set_field SET FILTER: applies a filter of jq to that set's status.
set_field() { sets --json | jq -r "select(.set == $1) | $2"; }
