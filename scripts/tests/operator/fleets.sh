#!/usr/bin/env bash
# Runs keelson-operator's control loop in seeded fleets, and checks its decisions. See docs/develop/testing.md.
#
#   scripts/tests/operator/fleets.sh [COUNT, default 200] [FIRST SEED, default 1]
#
# Prints the violation of each seed that fails, and then exits 1. With a COUNT of 1 it also prints the fleet's events and the operator's log.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
[[ ${1:-} != -* && $# -le 2 ]] || usage
count=${1:-200} first=${2:-1}
[[ $count =~ ^[1-9][0-9]{0,17}$ && $first =~ ^[1-9][0-9]{0,17}$ ]] || reject "COUNT and FIRST SEED must be positive numbers of at most 18 digits"
TEST_SEEDS=$first..$((first + count)) cargo test --workspace --test integration fleet::seeded -- --nocapture || exit 1
