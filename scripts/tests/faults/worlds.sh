#!/usr/bin/env bash
# Simulated worlds of one member, three members, raft groups and replica sets, from more seeds than `cargo test` runs: the usual ones,
# and those with repair, compression and noisy clients. Then it replays simtest/long-cases/. A failure does not stop the others.
#
#   scripts/tests/faults/worlds.sh [--planted-build] [FIRST..END]
#
# It builds simtest with the profile `sim`, in which openraft validates its state. env: SIMTEST is a binary to use instead.
# --planted-build shares the binary of planted.sh, which saves a long build. It is of the last commit, and all its bugs stay disabled.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
if [ "${1:-}" = --planted-build ]; then
  SIMTEST=$(scripts/tests/faults/build-planted.sh)
  unset PLANTED
  shift
fi
seeds=${1:-1..21}
[[ $# -le 1 && $seeds == [0-9]*..*[0-9] ]] || usage
if [ -z "${SIMTEST:-}" ]; then
  step cargo build --locked --profile sim -p simtest
  SIMTEST=${CARGO_TARGET_DIR:-target}/sim/simtest
fi
need "unset SIMTEST to build it" "$SIMTEST"

failed=()
worlds() { step "$SIMTEST" seeds "$seeds" "$@" || failed+=("simtest seeds $seeds $*"); }
for kind in '' --repair --compression --noisy; do
  [ "$kind" = --repair ] || worlds ${kind:+"$kind"}
  worlds --members 3 ${kind:+"$kind"}
  worlds --members 3 --groups 3 ${kind:+"$kind"}
  [ "$kind" = --noisy ] || worlds --members 6 --sets 2 ${kind:+"$kind"}
done
for plan in simtest/long-cases/*.json; do step "$SIMTEST" replay "$plan" || failed+=("simtest replay $plan"); done
[ ${#failed[@]} = 0 ] || { printf 'FAILED: %s\n' "${failed[@]}"; exit 1; }
