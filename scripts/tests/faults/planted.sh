#!/usr/bin/env bash
# Bugs put in on purpose, which simulated worlds must catch: the patches of simtest/planted/. All are built into one copy of
# the last commit, where the variable PLANTED switches one on by its name.
#
#   scripts/tests/faults/planted.sh [--from SEED] [--most 300] [--jobs N] [NAME ...]
#
# Seeds are tried from --from on (default: the time in seconds, so they are not those that the code was mended by) until
# one fails, in worlds of one member and one raft group unless the patch says `members: N` and `groups: N` or `sets: N`, and
# without a noisy client unless it says `noisy: yes`; likewise `compression: yes` and `repair: yes`. Prints that seed and what was wrong, and fails if a bug was not caught, or if that seed
# also fails without it.
# A patch that says `recovery: yes` is tried only in recovery worlds, and --most counts those.
# env: PROFILE, as for build-planted.sh. PLANTED_SIMTEST is the binary of an earlier run, and skips the build.
set -euo pipefail
. "$(dirname "$0")/../../lib.sh"
cd "$ROOT"
from=$(date +%s) most=300 jobs=$(nproc) names=()
parse_options '--from=from --most=most --jobs=jobs [!-]*@names' "$@"
patches=$PWD/simtest/planted
[ ${#names[@]} -gt 0 ] || mapfile -t names < <(basename -s .patch "$patches"/*.patch)

[ -n "${PLANTED_SIMTEST:-}" ] || PLANTED_SIMTEST=$(scripts/tests/faults/build-planted.sh)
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

# Like `failing`, for the recovery worlds, whose seeds are the multiples of four (Plan::is_recovery).
failing_recovery() {
  local first=$(((from + 3) / 4 * 4)) seed found=''
  for ((seed = first; seed < first + 4 * $1 && ${#found} == 0; seed += 4)); do found=$(from=$seed failing 1 "${@:2}"); done
  echo "$found"
}

declare -A controls=()
missed=0
for name in "${names[@]}"; do
  # A patch that needs a cluster says of how many.
  members=$(sed -n 's/^members: //p' "$patches/$name.patch") groups=$(sed -n 's/^groups: //p' "$patches/$name.patch")
  noisy=$(sed -n 's/^noisy: //p' "$patches/$name.patch") sets=$(sed -n 's/^sets: //p' "$patches/$name.patch")
  compression=$(sed -n 's/^compression: //p' "$patches/$name.patch") repair=$(sed -n 's/^repair: //p' "$patches/$name.patch")
  [ -z "$sets" ] || members=$((3 * sets))
  world=("${members:-1}" "${groups:-1}" "${noisy:-no}" "${sets:-1}" "${compression:-no}" "${repair:-no}")
  if grep -qx 'recovery: yes' "$patches/$name.patch"; then
    found=$(PLANTED=$name failing_recovery "$most" "${world[@]}")
  else
    found=$(PLANTED=$name failing "$most" "${world[@]}")
  fi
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
