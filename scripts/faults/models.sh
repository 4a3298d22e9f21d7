#!/usr/bin/env bash
# Thousands of runs of the model of the revision order (docs/internals/groups.md), with what they went through.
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
