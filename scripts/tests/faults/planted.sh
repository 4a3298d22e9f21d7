#!/usr/bin/env bash
# Bugs put in on purpose, which simulated worlds must catch: the patches of simtest/planted/. All are built into one copy of
# the last commit, where the variable PLANTED switches one on by its name.
#
#   scripts/tests/faults/planted.sh [--from SEED] [--most 300] [--jobs N] [NAME ...]
#
# Seeds are tried from --from on (default: the time in seconds, so they are not those that the code was mended by) until
# one fails, in worlds of one member and one raft group unless the patch says `members: N` and `groups: N` or `sets: N`, and
# without a noisy client unless it says `noisy: yes`; likewise `compression: yes` and `repair: yes`. Prints that seed and what was wrong, and fails if a bug was not caught, or if that seed
# also fails without it. The copy and what is built of it stay under target/planted. env: PROFILE (sim, which keeps assertions; release takes what is built).
# PLANTED_SIMTEST is the binary of an earlier run, and skips the build.
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
from=$(date +%s) most=300 jobs=$(nproc)
: "${PROFILE:=sim}"
while [ $# -gt 0 ]; do
  case $1 in
  --from) from=$2; shift 2 ;;
  --most) most=$2; shift 2 ;;
  --jobs) jobs=$2; shift 2 ;;
  -*) usage ;;
  *) break ;;
  esac
done
patches=$PWD/simtest/planted
if [ $# = 0 ]; then
  for patch in "$patches"/*.patch; do set -- "$@" "$(basename "$patch" .patch)"; done
fi

build() {
  local copy=$PWD/target/planted patch packages
  [ -d "$copy" ] || git clone --quiet --shared . "$copy"
  git -C "$copy" fetch --quiet origin HEAD
  git -C "$copy" reset --quiet --hard FETCH_HEAD
  cat "$patches/switch.rs" >>"$copy/keelson-engine/src/lib.rs"
  for patch in "$patches"/*.patch; do
    git -C "$copy" apply "$patch"
  done
  if [ ! -d "$copy/target" ] && [ -d "target/$PROFILE" ]; then
    # The crates of others are the same here, and need not be built again.
    mkdir "$copy/target"
    cp -a "target/$PROFILE" "$copy/target/"
  fi
  packages=(-p simtest)
  # Selects the same features as the release build of scripts/tests/run, so that its dependencies are reused.
  [ "$PROFILE" != release ] || packages=(--workspace --bin simtest)
  (cd "$copy" && cargo build --quiet --profile "$PROFILE" --target-dir target "${packages[@]}")
  PLANTED_SIMTEST=$copy/target/$PROFILE/simtest
}
[ -n "${PLANTED_SIMTEST:-}" ] || build
need "unset PLANTED_SIMTEST to build it" "$PLANTED_SIMTEST"

# The first seed that fails from $from on in a world of so many members and groups, with what is wrong; nothing if none does.
failing() { # SEEDS MEMBERS GROUPS NOISY SETS COMPRESSION REPAIR
  local summary shape=(--members "$2" --groups "$3")
  [ "$4" != yes ] || shape+=(--noisy)
  [ "$5" = 1 ] || shape+=(--sets "$5")
  [ "$6" != yes ] || shape+=(--compression)
  [ "$7" != yes ] || shape+=(--repair)
  summary=$("$PLANTED_SIMTEST" seeds "$from..$((from + $1))" "${shape[@]}" --jobs "$jobs" --until-failure 2>/dev/null) || true
  sed -n '/"failed": {$/,/}/s/^ *"\([0-9]*\)": "\(.*\)".*/\1 \2/p' <<<"$summary" | head -1
}

declare -A controls=()
missed=0
for name in "$@"; do
  # A patch that needs a cluster says of how many.
  members=$(sed -n 's/^members: //p' "$patches/$name.patch") groups=$(sed -n 's/^groups: //p' "$patches/$name.patch")
  noisy=$(sed -n 's/^noisy: //p' "$patches/$name.patch") sets=$(sed -n 's/^sets: //p' "$patches/$name.patch")
  compression=$(sed -n 's/^compression: //p' "$patches/$name.patch") repair=$(sed -n 's/^repair: //p' "$patches/$name.patch")
  [ -z "$sets" ] || members=$((3 * sets))
  world=("${members:-1}" "${groups:-1}" "${noisy:-no}" "${sets:-1}" "${compression:-no}" "${repair:-no}")
  found=$(PLANTED=$name failing "$most" "${world[@]}")
  if [ -z "$found" ]; then
    printf '%-22s NOT CAUGHT in %s seeds from %s\n' "$name" "$most" "$from"
    missed=1
    continue
  fi
  # A failure shows the bug only if the same world passes without it.
  seed=${found%% *}
  key="$seed ${world[*]}"
  [ -n "${controls[$key]+known}" ] || controls[$key]=$(from=$seed failing 1 "${world[@]}")
  if [ -n "${controls[$key]}" ]; then
    printf '%-22s FAILS WITHOUT THE BUG: seed %s\n' "$name" "${controls[$key]:0:160}"
    missed=1
  else
    printf '%-22s seed %s\n' "$name" "${found:0:160}"
  fi
done
exit $missed
