#!/usr/bin/env bash
# Runs the model of raft groups (docs/internals/groups.md) from many seeds, and counts what the runs covered.
#
#   scripts/faults/models.sh [--from SEED] [--runs 5000] [--steps 4000] [--bug NAME] [--trace]
#
# Fails if a promise was broken, or if something that runs are about happened too seldom. With --bug it says how many runs
# noticed that the rule was left out.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../lib.sh"
cd "$ROOT"
cargo build --quiet --release -p models
exec target/release/models "$@"
