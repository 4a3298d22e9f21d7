#!/usr/bin/env bash
# Upgrades a release that this build cannot run beside, by stopping all members, and checks that no acknowledged write is lost.
# The old members are killed under load: one lags, the cluster version is half raised, a learner copies the store, and a range moves
# between sets. A member that is upgraded too early, and one that returns on the old binary, must be rejected with the way to upgrade.
#
#   [RELEASE=30f283f4 | OLD=path] [NEW=path] [PORT=15000] [RAFT_GROUPS="1 3"] [TWO_SETS=1] scripts/tests/upgrade/stop-all.sh
#
# The settings and needs are those of roll.sh.
set -euo pipefail
export LC_ALL=C
RELEASE=${RELEASE:-30f283f4}
. "$(dirname "$(realpath "$0")")/members.sh"

WAY="upgrade all members to 0.2.0 first, or stop all members"

raise_halfway() { # member 2 cannot record the version, so only the others' directories are marked
  local member
  for member in "${VOTERS[@]}"; do stop "$member" TERM; done
  mkdir "$DIR/m2/IDENTITY.new"
  for member in "${VOTERS[@]}"; do start "$member" "$OLD" 0; done
  await "the raise to fail" grep "failed to raise the cluster version" "$DIR"/m?.log
  all_at "$HOLD"
}
upgrade_one_too_early() {
  stop 3 TERM
  start 3 "$NEW" 0
  await "member 3 to reject its peers" grep "$WAY" "$DIR/m3.log"
  progress
  ! get 3 /readyz >/dev/null || fail "member 3 serves beside old members"
  stop 3 TERM
  if "$NEW" recover --data-dir "$DIR/m3" >"$DIR/recover.log" 2>&1; then fail "a recovery abandoned the running old members"; fi
  grep -q "quorum" "$DIR/recover.log" || fail "the recovery failed for another reason; see $DIR/recover.log"
}
interrupt_a_copy() {
  write_large_values
  add_learner
  start 7 "$OLD" 0
  until [ -e "$DIR/m7/JOINING" ] || has_learned >/dev/null; do :; done
  stop 7 KILL
}

for LAYOUT in $LAYOUTS; do
  begin_layout
  ADMIN=$OLD
  if has_sets; then HOLD=3; else HOLD=2; fi
  for member in "${VOTERS[@]}"; do start "$member" "$OLD" "$HOLD"; done
  for member in "${VOTERS[@]}"; do ready "$member"; done
  if has_sets; then start_sets_load; fi
  for writer in 1 2; do write "$writer" & WRITERS+=($!); done
  progress
  raise_halfway
  if has_sets; then start_move; fi
  upgrade_one_too_early
  interrupt_a_copy
  for member in "${!MEMBERS[@]}"; do stop "$member" KILL; done
  rmdir "$DIR/m2/IDENTITY.new"
  ADMIN=$NEW

  : >"$DIR/m1.log"
  for member in "${VOTERS[@]}"; do
    if ((member == 2)); then start 2 "$OLD" 0; else start "$member" "$NEW" 0; fi
  done
  await "member 1 to reject member 2" grep "$WAY" "$DIR/m1.log"
  grep -m 1 -o "member [0-9a-f]* runs a release[^\"]*" "$DIR/m1.log" | sed 's/^/    /'
  await "a majority to raise the version" is_at 1 10
  progress
  stop 2 KILL
  start 2 "$NEW" 0
  start 7 "$NEW" 0
  await "the learner to finish its copy" has_learned
  if has_sets; then finish_move; fi
  all_at "$("$NEW" versions --json --endpoints "$(client_url 1)" | jq '.members[0].newest_cluster_version')"
  remove_learner
  progress
  end_layout "upgraded from cluster version $HOLD"
done
echo "passed"
