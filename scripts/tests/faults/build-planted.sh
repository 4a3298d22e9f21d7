#!/usr/bin/env bash
# Builds simtest from the last commit with all patches of simtest/planted/, and prints its path. The variable PLANTED enables one bug by name.
#
#   scripts/tests/faults/build-planted.sh
#
# The copy stays in target/planted, and a later call recompiles only what has changed.
# env: PROFILE (default sim, which keeps assertions). Another profile reuses the dependencies that are built with it.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
[ $# = 0 ] || usage
: "${PROFILE:=sim}"
copy=$ROOT/target/planted patches=$ROOT/simtest/planted
[ -d "$copy" ] || git clone --quiet --shared "$ROOT" "$copy"
cd "$copy"
git fetch --quiet origin HEAD

# Patching in a separate index keeps the times of unchanged files, which cargo compares.
export GIT_INDEX_FILE=$copy/.git/planted-index
git read-tree FETCH_HEAD
library=keelson-engine/src/lib.rs
names="const PLANTED_BUGS: &[&str] = &[$(basename -s .patch "$patches"/*.patch | sed 's/.*/"&",/')];"
blob=$({ git show ":$library" && cat "$patches/switch.rs" && echo "$names"; } | git hash-object -w --stdin)
git update-index --cacheinfo "100644,$blob,$library"
for patch in "$patches"/*.patch; do git apply --cached "$patch"; done
tree=$(git write-tree)
unset GIT_INDEX_FILE
git read-tree --reset -u "$tree"

if [[ $PROFILE != sim && ! -d target && -d $ROOT/target/$PROFILE ]]; then
  mkdir target
  cp -a "$ROOT/target/$PROFILE" target/
fi
packages=(-p simtest)
# Selects the same features as the release build of scripts/tests/run, so that its dependencies are reused.
[ "$PROFILE" != release ] || packages=(--workspace --bin simtest)
# `sim` is tuned for editing and debugging, which this copy does not need.
CARGO_INCREMENTAL=0 CARGO_PROFILE_SIM_CODEGEN_UNITS=4 CARGO_PROFILE_SIM_DEBUG=none \
  cargo build --quiet --profile "$PROFILE" --target-dir target "${packages[@]}"
echo "$copy/target/$PROFILE/simtest"
