#!/usr/bin/env bash
# Power cuts at every point of writing, merging, moving and switching of manifests: what is on the disk then must start,
# with everything that was acknowledged. Prints what the images covered. A plain test run looks at a few hundred of them.
#
#   scripts/tests/faults/crash-images.sh [IMAGES, default 10000]
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
KEELSON_CRASH_IMAGES=${1:-10000} cargo test --workspace --lib images -- --nocapture
