#!/usr/bin/env bash
# Runs the models of raft groups and replica sets (docs/internals/{groups,sets}.md) from many seeds, and counts what the runs covered.
#
#   scripts/tests/faults/models.sh [--model groups|sets] [--from SEED] [--runs 5000] [--steps N] [--bug NAME] [--trace]
#
# Fails if a promise was broken, or if something that runs are about happened too seldom. With --bug it says how many runs
# noticed that the rule was left out.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
exec cargo run --quiet --release -p models -- "$@"
