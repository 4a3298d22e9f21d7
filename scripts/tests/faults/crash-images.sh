#!/usr/bin/env bash
# Power cuts at every point of writing, merging, moving and switching of manifests: what is on the disk then must start,
# with everything that was acknowledged. Prints what the images covered. A plain test run looks at a few hundred of them.
#
#   scripts/tests/faults/crash-images.sh [IMAGES, the least for each test; default 10000]
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
# A full run has 400 images of the engine, and 300 of the embedded store.
TEST_CASES_PERCENT=$(((${1:-10000} + 2) / 3)) cargo test --workspace --lib images -- --include-ignored --nocapture
