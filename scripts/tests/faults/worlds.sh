#!/usr/bin/env bash
# Simulated worlds of one member, three members, raft groups and replica sets, from more seeds than `cargo test` runs.
#
#   scripts/tests/faults/worlds.sh [FIRST..END]
#
# env: SIMTEST (default target/release/simtest).
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
: "${SIMTEST:=target/release/simtest}"
seeds=${1:-1..21}
[[ $# -le 1 && $seeds == [0-9]*..*[0-9] ]] || usage
need "cargo build --release" "$SIMTEST"

"$SIMTEST" seeds "$seeds"
"$SIMTEST" seeds "$seeds" --members 3
"$SIMTEST" seeds "$seeds" --members 3 --groups 3
"$SIMTEST" seeds "$seeds" --members 6 --sets 2
